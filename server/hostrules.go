package server

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Initiator names and CHAP users end up in commands, tables and logs. New ones are checked here,
// before they are stored; a name that was stored earlier goes on working, and is escaped where it is shown.

// maxInitiatorName is what RFC 7143 section 4.2.7.1 allows, in bytes.
const maxInitiatorName = 223

// CheckInitiator refuses a name that is not an iSCSI name: iqn., eui. or naa., and a rest. RFC 7143 section 4.2.7
// allows letters, digits, "-", "." and ":" in the rest. Some initiators use more, for example virtual machines that
// QEMU names after themselves: characters without a meaning to a shell between quotes are accepted too.
func CheckInitiator(name string) error {
	lower := strings.ToLower(strings.TrimSpace(name))
	kind, rest, _ := strings.Cut(lower, ".")
	if rest == "" || kind != "iqn" && kind != "eui" && kind != "naa" {
		return fmt.Errorf("%w: %q is no initiator name: want iqn., eui. or naa. and what follows it", ErrInvalid, name)
	}
	if len(lower) > maxInitiatorName || !utf8.ValidString(name) {
		return fmt.Errorf("%w: initiator name %q is longer than %d bytes, or not in UTF-8", ErrInvalid, name,
			maxInitiatorName)
	}
	for _, r := range lower {
		if !unicode.IsPrint(r) || strings.ContainsRune(" ,'\"`$\\", r) {
			return fmt.Errorf("%w: initiator name %q has the character %q: want letters, digits, \"-\", \".\" and "+
				"\":\"",
				ErrInvalid, name, r)
		}
	}
	return nil
}

// maxUser is the longest CHAP name, in bytes.
const maxUser = 255

// CheckUser refuses a CHAP user that is too long, not printable ASCII, or has quotes. An empty name means no user.
func CheckUser(user string) error {
	if len(user) > maxUser {
		return fmt.Errorf("%w: a CHAP user has at most %d characters", ErrInvalid, maxUser)
	}
	for _, r := range user {
		if r < ' ' || r > '~' || strings.ContainsRune("'\"`", r) {
			return fmt.Errorf("%w: CHAP user %q has the character %q: it takes printable ASCII without quotes",
				ErrInvalid,
				user, r)
		}
	}
	return nil
}

// Check refuses names that a new host may not have.
func (s *HostSpec) Check() error {
	for _, i := range s.Initiators {
		if err := CheckInitiator(i); err != nil {
			return err
		}
	}
	for _, u := range []string{s.CHAPUser, s.MutualUser} {
		if err := CheckUser(u); err != nil {
			return err
		}
	}
	return nil
}

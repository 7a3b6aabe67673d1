package state

import (
	"bytes"
	"slices"
	"time"

	"github.com/twinsan/twinsan/server/cluster/seal"
)

const (
	maxReceivers = 16
	// maxTo is how many addresses of people one receiver may have.
	maxTo = 32
	// MaxTold is how many conditions one receiver may know to last.
	MaxTold = 4096
	// MaxToldText is how many bytes of a condition's text are kept.
	MaxToldText = 200
	// MaxAlertReport keeps a command within MaxCommandBytes.
	MaxAlertReport = 400
)

// AlertKind says what a receiver of alerts is. Part of the log format, do not change.
type AlertKind uint8

const (
	AlertMail    AlertKind = 1
	AlertWebhook AlertKind = 2 // JSON of our own
	AlertSlack   AlertKind = 3
	AlertTeams   AlertKind = 4
	AlertNtfy    AlertKind = 5
	AlertSyslog  AlertKind = 6
)

// AlertSeverity is how bad a condition is. Part of the log format, do not change.
type AlertSeverity uint8

const (
	AlertAdvice      AlertSeverity = 0
	AlertDegraded    AlertSeverity = 1
	AlertUnavailable AlertSeverity = 2
)

// AlertReceiver is told of the conditions of the cluster. Package alert gives the fields their meaning.
type AlertReceiver struct {
	Name string
	Kind AlertKind
	// Server is the URL of a mail or syslog server. Of a webhook it is the part of the URL that is no secret.
	Server string
	From   string      // mail
	To     []string    // mail
	User   string      // mail
	Secret seal.Secret // the password at a mail server, or the whole URL of a webhook
	CA     []byte      // PEM; trusted besides the CAs of the machine
	Least  AlertSeverity
	// QuietFrom and QuietTo are minutes of the day, local time. If they are equal, there is no quiet time.
	QuietFrom, QuietTo uint16
	// Created is when the receiver was added or last changed, and By is the caller who did it; see cluster.WithCaller.
	Created time.Time
	By      string

	// Told are the conditions of which the receiver knows.
	Told []ToldAlert
	// Trouble says why the last alert did not arrive; empty: it did.
	Trouble      string
	TroubleSince time.Time
}

func (r *AlertReceiver) walk(c *codec) {
	c.text(&r.Name)
	c.u8(&r.Kind)
	c.text(&r.Server)
	c.text(&r.From)
	c.list(&r.To, (*codec).text)
	c.text(&r.User)
	c.blob(&r.Secret)
	c.blob(&r.CA)
	c.u8(&r.Least)
	c.u16(&r.QuietFrom)
	c.u16(&r.QuietTo)
	c.time(&r.Created)
	c.text(&r.By)
	c.list(&r.Told, func(c *codec, t *ToldAlert) { t.walk(c) })
	c.text(&r.Trouble)
	c.time(&r.TroubleSince)
}

// AlertKey names a condition: its code, and the part of the cluster that it is about.
type AlertKey struct{ Code, About string }

func (k *AlertKey) walk(c *codec) {
	c.text(&k.Code)
	c.text(&k.About)
}

// ToldAlert is a condition whose end a receiver was not told yet.
type ToldAlert struct {
	AlertKey
	Severity AlertSeverity
	Cause    string    // as first told, cut to MaxToldText
	Begun    time.Time // when it began
	Last     time.Time // when the receiver was last told; zero: it could not be told yet
}

func (t *ToldAlert) walk(c *codec) {
	t.AlertKey.walk(c)
	c.u8(&t.Severity)
	c.text(&t.Cause)
	c.time(&t.Begun)
	c.time(&t.Last)
}

// AlertReport says what became of an attempt to tell a receiver something.
type AlertReport struct {
	Receiver string
	Created  time.Time   // of the receiver; the report does not hold for a later one, or one that was changed since
	Told     []ToldAlert // conditions that it knows from now on, was reminded of, or is still to be told
	Over     []AlertKey  // conditions whose end it knows
	Trouble  string      // why nothing arrived; empty: it did
}

// follow takes over what an earlier form of the receiver knows. If alerts go to another place now, that place is to be
// told of everything that lasts.
func (r *AlertReceiver) follow(old *AlertReceiver) {
	r.Told, r.Trouble, r.TroubleSince = old.Told, "", time.Time{}
	hook := r.Kind != AlertMail && r.Kind != AlertSyslog // its secret has the place
	if r.Server == old.Server && slices.Equal(r.To, old.To) && (!hook || bytes.Equal(r.Secret, old.Secret)) {
		return
	}
	r.Told = slices.Clone(r.Told)
	for i := range r.Told {
		r.Told[i].Last = time.Time{}
	}
}

// After returns the receiver as it is after a report.
func (r *AlertReceiver) After(x *AlertReport) *AlertReceiver {
	next := *r
	next.Told = without(r.Told, func(t ToldAlert) bool { return slices.Contains(x.Over, t.AlertKey) })
	for _, t := range x.Told {
		i := slices.IndexFunc(next.Told, func(o ToldAlert) bool { return o.AlertKey == t.AlertKey })
		switch {
		case i >= 0:
			next.Told[i] = t
		case len(next.Told) < MaxTold:
			next.Told = append(next.Told, t)
		}
	}
	next.Trouble = x.Trouble
	return &next
}

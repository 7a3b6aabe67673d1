package state

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"strings"
	"testing"
)

// A join says as little as it can, so that an older cluster understands it.
func TestJoinVersions(t *testing.T) {
	for _, management := range []string{"", "10.1.0.2:7400"} {
		want := JoinRequest{Secret: [16]byte{1}, Name: "b", Role: RoleData,
			Addresses: Addresses{Sync: "10.0.0.2:7400", Portals: []string{"10.2.0.2:3260"}, Management: management},
			CSR:       []byte("csr")}
		b := must(EncodeJoin(&want))(t)
		var got JoinRequest
		if err := DecodeJoin(b, &got); err != nil || fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("%+v, %v", got, err)
		}
		var old JoinRequest
		if err := decodeVersion(b, joinVersion, &old); (err == nil) != (management == "") {
			t.Errorf("management %q as of before: %v", management, err)
		}
	}
	if err := DecodeJoin(must(encode(&JoinRequest{Name: "b"}))(t), new(JoinRequest)); err == nil {
		t.Error("two encodings of one request")
	}
}

func FuzzMessage(f *testing.F) {
	join := JoinRequest{Name: "b", Role: RoleData, Addresses: Addresses{Sync: "h:1", Portals: []string{"h:2"}},
		CSR: []byte("csr")}
	answer := JoinAnswer{Node: 2, Cert: []byte("cert"), Cluster: initCommand().Cluster, SealKey: []byte("key")}
	res := Result{Code: CodeConflict, Text: "no", Index: 7}
	pong := Pong{Node: 1, Applied: 9, Ready: true}
	for _, v := range []walker{&join, &answer, &res, &pong} {
		f.Add(must(encode(v))(f))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		for _, v := range []walker{new(JoinRequest), new(JoinAnswer), new(Result), new(Pong)} {
			if decode(body, v) != nil {
				continue
			}
			if again, err := encode(v); err != nil || !bytes.Equal(again, body) {
				t.Fatalf("%T: encoding is not canonical: %v", v, err)
			}
		}
	})
}

// A length in the input never makes the decoder allocate more than the input.
func TestDecodeBounds(t *testing.T) {
	huge := binary.BigEndian.AppendUint32(nil, 0xfffffff0)
	var blobValue []byte
	var textValue string
	var listValue []JoinToken
	for what, walk := range map[string]func(*codec){
		"blob": func(c *codec) { c.blob(&blobValue) },
		"text": func(c *codec) { c.text(&textValue) },
		"list": func(c *codec) { c.list(&listValue, func(c *codec, t *JoinToken) { t.walk(c) }) },
	} {
		c := codec{buf: huge, decoding: true}
		if walk(&c); c.err == nil {
			t.Errorf("%s: a length beyond the input is taken", what)
		}
	}
	long := strings.Repeat("x", MaxText+1)
	c := codec{}
	if c.text(&long); c.err == nil {
		t.Error("a text beyond its limit is written")
	}
	if _, err := EncodeCommand(Envelope{}, &AddEvent{Info, "x", long}); err == nil {
		t.Error("a command beyond its limits is written")
	}
}

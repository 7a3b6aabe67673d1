package web

import (
	"encoding/json"
	"fmt"
	"net/http"
)

// stream writes server-sent events. After an error it writes nothing more.
type stream struct {
	w   http.ResponseWriter
	err error
}

func (s *stream) send(event string, data any) {
	if s.err != nil {
		return
	}
	var text []byte
	if text, s.err = json.Marshal(data); s.err != nil {
		return
	}
	if _, s.err = fmt.Fprintf(s.w, "event: %s\ndata: %s\n\n", event, text); s.err == nil {
		s.err = http.NewResponseController(s.w).Flush()
	}
}

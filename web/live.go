package web

import (
	"bytes"
	"context"
	"net/http"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// live sends the live part of a page whenever it has changed, and the samples of the charts, until the browser leaves.
func (c *console) live(w http.ResponseWriter, r *http.Request, who visitor) {
	s, name := screenAt(r.FormValue("page"))
	if s == nil {
		http.NotFound(w, r)
		return
	}
	w.Header().Set("Content-Type", "text/event-stream")
	stream := &stream{w: w}
	select {
	case c.viewers <- struct{}{}:
		defer func() { <-c.viewers }()
	default:
		stream.send("full", "")
		return
	}
	tick := time.NewTicker(sampleEvery)
	defer tick.Stop()
	var shown []byte
	var sampled int64
	var told time.Time
	for {
		if _, ok := c.of(r); !ok {
			stream.send("signed-out", "")
			return
		}
		part, err := c.part(r.Context(), s, name, who)
		if err != nil {
			shown = nil // so that the page hears when the cluster answers again
			stream.send("silent", silence(err))
		} else if !bytes.Equal(part, shown) {
			shown = part
			if all, err := c.watch.ask(r.Context(), c.ClusterClient); err == nil {
				stream.send("health", []string{word(all.Health), all.Cluster})
			}
			stream.send("part", string(part))
		}
		if list := c.watch.newer(sampled); s == screens[0] && len(list) > 0 {
			sampled = list[len(list)-1].Time
			stream.send("samples", list)
		}
		if charts := s == screens[0] || s == volumeScreen; charts && time.Since(told) >= historyEvery {
			if h, err := c.history(r.Context(), name); err == nil {
				if stream.send("history", h); len(h.Points) > 0 {
					told = time.Now()
				}
			}
		}
		select {
		case <-tick.C:
		case <-r.Context().Done():
			return
		}
		if stream.err != nil {
			return
		}
	}
}

// silence says why a page stays as it is.
func silence(err error) string {
	why, _, _ := strings.Cut(status.Convert(err).Message(), "\n")
	if status.Code(err) == codes.NotFound {
		return "This page shows an older state: " + why
	}
	return "The cluster does not answer now: " + why
}

// part renders the live part of a page.
func (c *console) part(ctx context.Context, s *screen, name string, who visitor) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	data, _, err := s.load(c, ctx, name)
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	err = templates()[s.name].ExecuteTemplate(&out, "live", &page{screen: s, User: who.account, Data: data})
	return out.Bytes(), err
}

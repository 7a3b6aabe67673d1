package doctor

import (
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"time"

	"github.com/twinsan/twinsan/server/cluster"
)

// Greeting is what a node says to everybody who connects to its API.
type Greeting struct {
	// Expires is the end of the node's certificate.
	Expires time.Time
	// Ahead is how far the node's clock is before this one, to a second.
	Ahead time.Duration
}

const greetMax = 3 * time.Second

// Greet connects to the API of a node. It proves nothing and sends no secret, so it may trust any certificate: only the
// dates are of interest.
func Greet(ctx context.Context, address string) (*Greeting, error) {
	ctx, cancel := context.WithTimeout(ctx, greetMax)
	defer cancel()
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{
		MinVersion: tls.VersionTLS13, InsecureSkipVerify: true, ServerName: cluster.ServerName,
	}}}
	request, err := http.NewRequestWithContext(ctx, http.MethodHead, "https://"+address+"/api/openapi.json", nil)
	if err != nil {
		return nil, err
	}
	sent := time.Now()
	response, err := client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	received := time.Now()
	g := &Greeting{Expires: response.TLS.PeerCertificates[0].NotAfter}
	if date, err := http.ParseTime(response.Header.Get("Date")); err == nil {
		// The header has whole seconds, cut off.
		here := sent.Add(received.Sub(sent) / 2)
		g.Ahead = date.Add(500 * time.Millisecond).Sub(here).Round(time.Second)
	}
	return g, nil
}

func (g *Greeting) judge(node string, now time.Time) Finding {
	switch left := g.Expires.Sub(now); {
	case left < renewalLate:
		return found(Wrong, node, "the log of the node says why it is not renewed: journalctl -u twinsan -p warning",
			"its certificate %s", expiry(left))
	case g.Ahead.Abs() > clocksMax:
		return found(Advice, node, "a time service on all nodes: apt install chrony",
			"its clock and the one here are %s apart", g.Ahead.Abs())
	}
	return found(OK, node, "", "its certificate is valid until %s, its clock is right", g.Expires.Format(time.DateOnly))
}

func expiry(left time.Duration) string {
	if left <= 0 {
		return "has expired"
	}
	return fmt.Sprintf("expires in %d days", int(left/(24*time.Hour)))
}

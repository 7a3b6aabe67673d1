package alert

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path"
	"strings"

	"github.com/twinsan/twinsan/server/cluster"
)

// Limits of the texts that services take.
const (
	maxSlack = 30 << 10
	maxTeams = 20 << 10 // the whole card may have 28 KiB
	maxNtfy  = 3 << 10  // a longer text becomes an attachment
)

// maxAnswer is how much of an answer is read.
const maxAnswer = 4 << 10

func hookSender(kind cluster.AlertKind, address string, trust *tls.Config) (sender, error) {
	u, err := hookURL(kind, address)
	if err != nil {
		return nil, err
	}
	to, topic := *u, ""
	if kind == cluster.AlertNtfy {
		to.Path, topic = path.Split(strings.TrimRight(u.Path, "/"))
	}
	return func(ctx context.Context, m *Message) (string, error) {
		body, err := json.Marshal(hookBody(kind, topic, m))
		if err != nil {
			return "", err
		}
		return post(ctx, &to, body, trust)
	}, nil
}

// post sends JSON. The proxy is that of the environment (HTTPS_PROXY).
func post(ctx context.Context, to *url.URL, body []byte, trust *tls.Config) (string, error) {
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: trust, DisableKeepAlives: true,
		ForceAttemptHTTP2: true, MaxResponseHeaderBytes: 64 << 10}
	defer transport.CloseIdleConnections()
	client := http.Client{Transport: transport, CheckRedirect: func(*http.Request, []*http.Request) error {
		return http.ErrUseLastResponse
	}}
	q, err := http.NewRequestWithContext(ctx, http.MethodPost, to.String(), bytes.NewReader(body))
	if err != nil {
		return "", errors.New("the URL of the webhook cannot be used")
	}
	q.Header.Set("Content-Type", "application/json")
	q.Header.Set("User-Agent", "twinsan")
	a, err := client.Do(q)
	if err != nil {
		if shown, ok := errors.AsType[*url.Error](err); ok {
			err = shown.Err // shown has the URL in its text, which is a secret
		}
		return "", err
	}
	defer a.Body.Close()
	text, _ := io.ReadAll(io.LimitReader(a.Body, maxAnswer)) // the status says enough
	answer := strings.TrimSpace(a.Status + " " + said(hide(to, string(text))))
	switch {
	case a.StatusCode < 300:
		return answer, nil
	case a.StatusCode < 400:
		where := "elsewhere"
		if l, err := a.Location(); err == nil {
			where = "to " + said(l.Scheme+"://"+l.Host)
		}
		return "", &failure{fmt.Errorf("the server answers %s and sends the alert on %s, where it was not sent",
			a.Status, where), "if that is the right place, add the receiver with the URL there"}
	case a.StatusCode == http.StatusTooManyRequests || a.StatusCode >= 500:
		return "", &failure{fmt.Errorf("the server answers %s", answer),
			"nothing, if that passes: the alert is sent again; else look at the log of the server"}
	}
	return "", &failure{fmt.Errorf("the server answers %s", answer),
		"look at the URL: it may have been withdrawn, or belong to another kind of receiver"}
}

// hide takes the secret part of a URL out of an answer: many servers name the page that they do not have.
func hide(u *url.URL, answer string) string {
	for _, secret := range []string{u.RequestURI(), u.EscapedPath(), u.Path} {
		if len(secret) > 1 {
			answer = strings.ReplaceAll(answer, secret, "/...")
		}
	}
	return answer
}

type object = map[string]any

// hookBody returns what is sent as JSON. Text in it is shown as it is: no service may read markup in it.
func hookBody(kind cluster.AlertKind, topic string, m *Message) any {
	switch kind {
	case cluster.AlertSlack:
		// With mrkdwn off Slack still reads <!channel>, so these three are escaped as its documentation says.
		escape := strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;")
		text := escape.Replace(m.Summary + "\n\n" + m.text(maxSlack))
		return object{"text": text, "mrkdwn": false}
	case cluster.AlertTeams:
		return teamsCard(m)
	case cluster.AlertNtfy:
		priority, tag := 3, "information_source"
		switch {
		case m.over():
			tag = "white_check_mark"
		case m.severity() == cluster.AlertUnavailable:
			priority, tag = 5, "rotating_light"
		case m.severity() == cluster.AlertDegraded:
			priority, tag = 4, "warning"
		}
		if m.Test {
			priority, tag = 3, "information_source"
		}
		return object{"topic": topic, "title": cut(m.Summary, 200), "message": m.text(maxNtfy), "priority": priority,
			"tags": []string{tag}}
	}
	return m
}

// teamsCard returns an adaptive card. Its text stands in text runs, which have no markup, unlike text blocks.
func teamsCard(m *Message) any {
	paragraph := func(text string, bold bool) object {
		// {{DATE(...)}} is a function.
		run := object{"type": "TextRun", "text": strings.ReplaceAll(text, "{{", "{\u200b{")}
		if bold {
			run["weight"] = "bolder"
		}
		return object{"type": "RichTextBlock", "inlines": []any{run}}
	}
	body := []any{paragraph(m.Summary, true)}
	for line := range strings.Lines(m.text(maxTeams / 2)) { // the JSON around each line takes room too
		if line = strings.TrimSpace(line); line != "" {
			body = append(body, paragraph(line, false))
		}
	}
	return object{"type": "message", "attachments": []any{object{
		"contentType": "application/vnd.microsoft.card.adaptive",
		"content": object{"$schema": "http://adaptivecards.io/schemas/adaptive-card.json", "type": "AdaptiveCard",
			"version": "1.2", "body": body},
	}}}
}

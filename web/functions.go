package web

import (
	"fmt"
	"html/template"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/twinsan/twinsan/api"
	v1 "github.com/twinsan/twinsan/api/v1"
	"github.com/twinsan/twinsan/vol"
)

var functions = template.FuncMap{
	"bytes": bytesText, "moment": moment, "names": names, "percent": percent, "word": word, "left": left,
	"pair": func(p *page, f any) any { // a form, or a pointer to one
		return struct{ Page, Form any }{p, f}
	},
	"iops":  func(l *v1.Load) float64 { return l.GetRead().GetOpsPerSecond() + l.GetWrite().GetOpsPerSecond() },
	"count": func(n float64) string { return fmt.Sprintf("%.0f", n) },
	"fixed": func(n float64) string { return fmt.Sprintf("%.1f", n) },
	"line":  func(m *v1.Replica) string { return fmt.Sprintf("%s: %s", m.Node, word(m.State)) },
}

// bytesText returns a size as the command line prints it.
func bytesText(n uint64) string { return vol.Size(n).String() }

func moment(t *timestamppb.Timestamp) string {
	if t == nil {
		return "never"
	}
	return t.AsTime().Format("2006-01-02 15:04:05 UTC")
}

func percent(part, whole uint64) string {
	return fmt.Sprintf("%.0f", 100*float64(part)/float64(max(whole, 1)))
}

func left(d *durationpb.Duration) string {
	if d == nil {
		return "not known"
	}
	return api.Span(d.AsDuration().Round(time.Second))
}

// word returns a value of an enum of the API, as people say it.
func word(value fmt.Stringer) string {
	for _, prefix := range []string{"VOLUME_STATE_", "REPLICA_STATE_", "PATH_STATE_", "NODE_STATE_", "NODE_MODE_",
		"HEALTH_", "SEVERITY_", "ROLE_", "OPERATION_STATE_", "OPERATION_KIND_", "SNAPSHOT_STATE_", "ACCOUNT_ROLE_",
		"ALERT_KIND_", "ALERT_SEVERITY_", "QUORUM_MODE_"} {
		if strings.HasPrefix(value.String(), prefix) {
			return strings.ReplaceAll(api.Word(value, prefix), "_", " ")
		}
	}
	return "unknown"
}

func names(list []string) string {
	if len(list) == 0 {
		return "none"
	}
	return strings.Join(list, ", ")
}

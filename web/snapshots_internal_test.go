package web

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	v1 "github.com/twinsan/twinsan/api/v1"
)

func TestLockedSnapshot(t *testing.T) {
	until := timestamppb.New(time.Date(2027, 2, 19, 20, 51, 50, 0, time.UTC))
	var page strings.Builder
	if err := templates()["snapshots"].ExecuteTemplate(&page, "snapshotrows",
		[]*v1.Snapshot{{Name: "friday", LockedUntil: until}, {Name: "monday"}}); err != nil {
		t.Fatal(err)
	}
	if text := page.String(); !strings.Contains(text, "<td>friday, locked until 2027-02-19 20:51:50 UTC</td>") ||
		!strings.Contains(text, "<td>monday</td>") {
		t.Error(text)
	}
}

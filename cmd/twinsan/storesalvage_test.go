package main

import (
	"strings"
	"testing"
)

func TestSalvageNamesLackOfRAM(t *testing.T) {
	for _, c := range []struct {
		page salvagedPage
		text string
		want bool
	}{
		{salvagedPage{DryRun: true, Size: 3 << 40, Findable: 84 << 30}, "index has room for 84 GiB", true},
		{salvagedPage{DryRun: true, Size: 3 << 30, Findable: 84 << 30}, "index", false},
		{salvagedPage{LacksRAM: true}, "RAM", true},
		{salvagedPage{}, "RAM", false},
	} {
		var out strings.Builder
		if c.page.text(&printer{w: &out}); strings.Contains(out.String(), c.text) != c.want {
			t.Errorf("%+v:\n%s", c.page, &out)
		}
	}
}

package web

import (
	"context"
	"crypto/rand"
	"net/http"
	"path"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	v1 "github.com/twinsan/twinsan/api/v1"
	"github.com/twinsan/twinsan/server"
)

// screen is a page that shows something.
type screen struct {
	Path, Title string
	name        string // of its template
	// load fetches the data of the page, and prepares the forms on it.
	load func(c *console, ctx context.Context, name string) (data any, forms []form, err error)
}

// screens are the pages in the menu, in this order.
var screens = []*screen{
	{"/", "Overview", "overview", (*console).overview},
	{"/volumes", "Volumes", "volumes", (*console).volumes},
	{"/hosts", "Hosts and paths", "hosts", (*console).hosts},
	{"/nodes", "Nodes and disks", "nodes", (*console).nodes},
	{"/replication", "Replication", "replication", (*console).replication},
	{"/snapshots", "Snapshots", "snapshots", (*console).snapshots},
	{"/backups", "Backups", "backups", (*console).backups},
	{"/second-site", "Second site", "second-site", (*console).remotes},
	{"/trash", "Deleted volumes", "trash", (*console).trash},
	{"/events", "Events", "events", (*console).events},
	{"/settings", "Settings", "settings", (*console).settings},
}

var volumeScreen = &screen{"/volumes/", "Volume", "volume", (*console).volume}

// screenAt finds the screen for a path, and the name of the object that it shows.
func screenAt(at string) (s *screen, name string) {
	if name, ok := strings.CutPrefix(at, volumeScreen.Path); ok && name != "" {
		return volumeScreen, name
	}
	for _, s := range screens {
		if s.Path == at {
			return s, ""
		}
	}
	return nil, ""
}

// page is the data that every template gets.
type page struct {
	*screen
	Path    string // of this page, with the name of its object
	Menu    []*screen
	User    *server.Account
	Status  *v1.Status // nil: the node does not answer
	Note    string
	Data    any
	Forms   []form
	Request string // request id: a form that is sent twice makes one change
}

// May returns whether the user of the page may do an act.
func (p *page) May(a *act) bool {
	return p.User.Role == server.RoleAdministrator || p.User.Role == a.Role || a.Role == server.RoleViewer
}

// show answers the request for a screen.
func (c *console) show(w http.ResponseWriter, r *http.Request, who visitor) {
	s, name := screenAt(r.URL.Path)
	if s == nil {
		c.render(w, r, who, http.StatusNotFound, &screen{Title: "No such page", name: "failure"},
			failure{Title: "No such page", Message: "there is nothing at " + r.URL.Path, Back: "/"})
		return
	}
	data, forms, err := s.load(c, r.Context(), name)
	if err != nil {
		lines := strings.Split(status.Convert(err).Message(), "\n")
		code, back := http.StatusServiceUnavailable, r.URL.Path
		if status.Code(err) == codes.NotFound {
			code, back = http.StatusNotFound, path.Dir(back) // the list
		}
		c.render(w, r, who, code, &screen{Title: s.Title, name: "failure"},
			failure{Title: s.Title, Message: lines[0], Next: lines[1:], Back: back})
		return
	}
	c.render(w, r, who, http.StatusOK, s, data, forms...)
}

// render writes a page with its menu.
func (c *console) render(w http.ResponseWriter, r *http.Request, who visitor, code int, s *screen, data any,
	forms ...form) {
	p := &page{screen: s, Menu: screens, User: who.account, Note: c.sessions.takeNote(who.session),
		Data: data, Request: rand.Text()}
	p.Status, _ = c.watch.ask(r.Context(), c.ClusterClient) // nil: the page says that the node does not answer
	if s.load != nil {                                      // answers to forms have no live part
		p.Path = r.URL.Path
	}
	for _, f := range forms {
		if p.May(f.act) {
			p.Forms = append(p.Forms, f)
		}
	}
	render(w, code, s.name, p)
}

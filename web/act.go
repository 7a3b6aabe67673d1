package web

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/twinsan/twinsan/quote"
	"github.com/twinsan/twinsan/server"
)

// act is one change that a form makes.
type act struct {
	ID, Title string
	Fields    []field
	// Command is the command line that does the same. {name} stands for a field, {name...} for a list of
	// words. A part in [] appears only if its field is set; {?name} names that field without showing it.
	Command string
	Role    server.AccountRole
	// Next is the page to show afterwards; empty: the one with the form.
	Next string
	// Once: the call has a request id, so it makes one change, however often it is sent.
	Once bool
	// effect returns what the change would destroy, found by a dry run; nil or "": it destroys nothing. It may add the
	// UUID of a volume or the id of a snapshot to the values: until the answer, another one may have got the name.
	effect func(context.Context, *calls, values) (string, error)
	// do makes the change and returns the result in words.
	do func(context.Context, *calls, values) (string, error)
}

// field is one input of a form.
type field struct {
	Name, Label string
	Kind        string // text, number, password, check, choice; hidden: the page sets it
	Value, Hint string
	Options     []string // of a choice
	Optional    bool
}

// values are the values of a form's fields.
type values map[string]string

func (v values) on(name string) bool { return v[name] != "" }

// list splits names at commas and spaces.
func (v values) list(name string) []string {
	return strings.FieldsFunc(v[name], func(r rune) bool { return r == ',' || r == ' ' || r == '\n' || r == '\r' })
}

// form is an act on a page, with the values that the page knows.
type form struct {
	*act
	Fields []field
	Line   string // the command, as far as it is known
	// Back is the page that had the form, if the form comes back to be corrected.
	Back string
}

// corrected returns the form of a change that was refused, with its values but no passwords, so that nobody types them
// again; nil: its page cannot be shown now.
func (c *console) corrected(ctx context.Context, q *question) *form {
	s, name := screenAt(q.Back)
	if s == nil {
		return nil
	}
	_, forms, err := s.load(c, ctx, name)
	at := slices.IndexFunc(forms, func(f form) bool { return f.ID == q.ID })
	if err != nil || at < 0 {
		return nil
	}
	f := forms[at]
	f.Back, f.Line = q.Back, q.Line
	for i := range f.Fields {
		if kind := f.Fields[i].Kind; kind != "password" && kind != "hidden" {
			f.Fields[i].Value = q.Values[f.Fields[i].Name]
		}
	}
	return &f
}

// with prepares an act for a page. given has the values of fields by their names, or for a choice its options.
func with(id string, given map[string]any) form {
	a := acts[id]
	f := form{act: a, Fields: slices.Clone(a.Fields)}
	known := values{}
	for i := range f.Fields {
		switch x := given[f.Fields[i].Name].(type) {
		case string:
			f.Fields[i].Value = x
		case []string:
			f.Fields[i].Options = x
		}
		known[f.Fields[i].Name] = f.Fields[i].Value
	}
	f.Line = command(a.Command, known)
	return f
}

// command fills the values of fields into a pattern. scripts.js does the same while the user types.
func command(pattern string, v values) string {
	var out strings.Builder
	for pattern != "" {
		i := strings.IndexAny(pattern, "[{")
		if i < 0 {
			break
		}
		out.WriteString(pattern[:i])
		end := strings.IndexByte(pattern[i:], "]}"[strings.IndexByte("[{", pattern[i])]) + i
		inner := pattern[i+1 : end]
		if pattern[i] == '{' {
			out.WriteString(fill(inner, v))
		} else if _, name, _ := strings.Cut(inner, "{"); v.on(strings.Trim(name, "?}")) {
			out.WriteString(command(inner, v))
		}
		pattern = pattern[end+1:]
	}
	return out.String() + pattern
}

func fill(name string, v values) string {
	if of, several := strings.CutSuffix(name, "..."); several {
		var words []string
		for _, word := range v.list(of) {
			words = append(words, fill(of, values{of: word}))
		}
		return cmp.Or(strings.Join(words, " "), fill(of, nil))
	}
	switch text := v[strings.TrimPrefix(name, "?")]; {
	case strings.HasPrefix(name, "?"):
		return ""
	case text == "":
		return strings.ToUpper(name)
	case strings.Trim(text, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_.,:/@") == "":
		return text
	default:
		return quote.Shell(text)
	}
}

// question asks for a confirmation before something is destroyed.
type question struct {
	*act
	Effect []string
	Values values
	Line   string
	Back   string
}

// failure is a change that was refused, or did not get an answer.
type failure struct {
	Title, Message string
	Next           []string
	Again          *question // the same request once more; nil: that would not help
	Form           *form     // to correct; nil: that would not help
	Back           string
}

// act makes a change and goes back to the page that the form was on.
func (c *console) act(w http.ResponseWriter, r *http.Request, who visitor) {
	a := acts[r.PathValue("act")]
	if a == nil {
		http.NotFound(w, r)
		return
	}
	if err := r.ParseForm(); err != nil {
		http.Error(w, "the form cannot be read: "+err.Error(), http.StatusBadRequest)
		return
	}
	v := values{}
	for _, f := range append(a.Fields, field{Name: "back"}, field{Name: "request"}, field{Name: "sure"}) {
		v[f.Name] = strings.TrimSpace(r.PostForm.Get(f.Name))
		if f.Kind == "password" {
			v[f.Name] = r.PostForm.Get(f.Name)
		}
	}
	if !v.on("sure") {
		delete(v, "sure") // the form of the question sets it
	}
	q := question{act: a, Values: v, Line: command(a.Command, v), Back: ownPath(v["back"])}
	if a.effect != nil && !v.on("sure") {
		effect, err := a.effect(r.Context(), &c.calls, v)
		if err != nil {
			c.refuse(w, r, who, &q, err)
			return
		}
		if effect != "" {
			q.Effect = strings.Split(effect, "\n")
			c.render(w, r, who, http.StatusOK, &screen{Title: a.Title, name: "sure"}, q)
			return
		}
	}
	said, err := a.do(r.Context(), &c.calls, v)
	if err != nil {
		c.refuse(w, r, who, &q, err)
		return
	}
	c.watch.forget()
	if _, still := c.of(r); !still { // the change has ended the session
		render(w, http.StatusOK, "sign-in", signInData{To: q.Back, Name: who.user, Error: said})
		return
	}
	c.sessions.leave(who.session, said)
	http.Redirect(w, r, cmp.Or(a.Next, q.Back), http.StatusSeeOther)
}

// refuse shows why a change failed, and offers to repeat it if that may work in a moment.
func (c *console) refuse(w http.ResponseWriter, r *http.Request, who visitor, q *question, err error) {
	lines := strings.Split(status.Convert(err).Message(), "\n")
	f := failure{Title: q.Title, Message: lines[0], Next: lines[1:], Back: q.Back}
	code := http.StatusConflict
	if _, asked := status.FromError(err); !asked { // the input is invalid, and no node was asked
		f.Form = c.corrected(r.Context(), q)
		c.render(w, r, who, http.StatusBadRequest, &screen{Title: q.Title, name: "failure"}, f)
		return
	}
	switch status.Code(err) {
	case codes.Unavailable, codes.DeadlineExceeded, codes.Unknown:
		code, f.Again = http.StatusServiceUnavailable, q
		delete(q.Values, "sure") // if it was done all the same, once more may destroy what came after it
	case codes.PermissionDenied:
		code = http.StatusForbidden
	case codes.InvalidArgument:
		code, f.Form = http.StatusBadRequest, c.corrected(r.Context(), q)
	default:
		f.Form = c.corrected(r.Context(), q)
	}
	c.render(w, r, who, code, &screen{Title: q.Title, name: "failure"}, f)
}

// ownPath returns "/" for a path outside of the console, so that a form cannot lead to another site. Browsers read \ as
// /, and skip control characters.
func ownPath(path string) string {
	if !strings.HasPrefix(path, "/") || strings.HasPrefix(path, "//") ||
		strings.ContainsFunc(path, func(r rune) bool { return r < ' ' || r == '\\' }) {
		return "/"
	}
	return path
}

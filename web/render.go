package web

import (
	"bytes"
	"html/template"
	"io/fs"
	"net/http"
	"path"
	"strings"
	"sync"
)

// templates has one template for each page, by the name of its file. They are parsed for the first page that is shown:
// at the start of the program that would add half to the time of each command.
var templates = sync.OnceValue(func() map[string]*template.Template {
	base := template.Must(template.New("").Funcs(functions).ParseFS(files, "templates/common/*.html"))
	all := map[string]*template.Template{}
	names, err := fs.Glob(files, "templates/*.html")
	if err != nil {
		panic(err)
	}
	for _, name := range names {
		t := template.Must(template.Must(base.Clone()).ParseFS(files, name))
		all[strings.TrimSuffix(path.Base(name), ".html")] = t
	}
	return all
})

// render writes a page from its template.
func render(w http.ResponseWriter, code int, name string, data any) {
	var out bytes.Buffer
	if err := templates()[name].ExecuteTemplate(&out, "page", data); err != nil {
		http.Error(w, "a bug in the console: "+err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(code)
	_, _ = w.Write(out.Bytes()) // an error means that the browser has gone
}

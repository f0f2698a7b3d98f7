package main

import (
	"io/fs"
	"net/url"
	"path"
	"regexp"
)

var (
	linkAttribute = regexp.MustCompile(`<\w[^<>]* (?:href|src)="([^"]*)"`)
	idAttribute   = regexp.MustCompile(`<\w[^<>]* id="([^"]*)"`)
)

// brokenLinks returns the links in a site's pages that lead to none of its files or anchors. It
// follows no link to another site, so its result does not depend on the network.
func brokenLinks(site fs.FS) (broken []string, err error) {
	type reference struct{ page, to string }
	var links []reference
	exists := map[string]bool{} // "file" and "file#anchor"
	err = fs.WalkDir(site, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		exists[name] = true
		if path.Ext(name) != ".html" {
			return nil
		}
		text, err := fs.ReadFile(site, name)
		for _, m := range idAttribute.FindAllSubmatch(text, -1) {
			exists[name+"#"+string(m[1])] = true
		}
		for _, m := range linkAttribute.FindAllSubmatch(text, -1) {
			links = append(links, reference{name, string(m[1])})
		}
		return err
	})

	for _, l := range links {
		u, err := url.Parse(l.to)
		if err != nil || (!u.IsAbs() && !exists[resolve(l.page, u)]) {
			broken = append(broken, l.page+": "+l.to)
		}
	}
	return broken, err
}

// resolve returns the file, and any anchor, that a relative link on page names.
func resolve(page string, u *url.URL) string {
	target := page
	if u.Path != "" {
		target = path.Join(path.Dir(page), u.Path)
	}
	if u.Fragment != "" {
		target += "#" + u.Fragment
	}
	return target
}

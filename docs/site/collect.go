package main

import (
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
)

const (
	frontPage = "README.md"
	indexPage = "docs/README.md"
)

var (
	// link captures the mark of an image, the text, a relative path and an anchor.
	link    = regexp.MustCompile(`(!?)\[([^\[\]]*)\]\(([\w./-]+)(#[\w-]+)?\)`)
	heading = regexp.MustCompile(`(?m)^# (.*)`)
)

// A book collects mdBook's input from a repository.
type book struct {
	repo      fs.FS
	sourceURL string // without it, linked files are copied into the site

	summary strings.Builder // the navigation
	pages   []string        // in the order in which they were found
	files   map[string][]byte
}

// collect returns mdBook's input files by path.
func collect(repo fs.FS, sourceURL string) (map[string][]byte, error) {
	b := &book{repo: repo, sourceURL: sourceURL, files: map[string][]byte{}}
	if err := b.readIndex(); err != nil {
		return nil, err
	}

	// Converting a page can find others that the index does not list, such as the changelog.
	listed := len(b.pages)
	for i := 0; i < len(b.pages); i++ {
		name := b.pages[i]
		text, err := fs.ReadFile(repo, name)
		if err != nil {
			return nil, err
		}
		if i == listed {
			b.summary.WriteString("\n# Other pages\n\n")
		}
		if i >= listed {
			fmt.Fprintf(&b.summary, "- [%s](%s)\n", titleOf(name, text), name)
		}
		b.files[name] = link.ReplaceAllFunc(text, func(l []byte) []byte {
			return []byte(b.convertLink(name, string(l)))
		})
	}
	b.files["SUMMARY.md"] = []byte(b.summary.String())
	return b.files, nil
}

// readIndex turns each section of the index into a part of the navigation. A page is named by the
// link that begins its list item, or else by its own heading.
func (b *book) readIndex() error {
	index, err := fs.ReadFile(b.repo, indexPage)
	if err != nil {
		return err
	}
	b.pages = []string{frontPage, indexPage}
	fmt.Fprintf(&b.summary, "[Overview](%s)\n[Contents](%s)\n", frontPage, indexPage)

	for _, section := range strings.Split(string(index), "\n## ")[1:] {
		part, body, _ := strings.Cut(section, "\n")
		fmt.Fprintf(&b.summary, "\n# %s\n\n", part)
		for _, l := range link.FindAllStringSubmatch(body, -1) {
			title, name := l[2], path.Join(path.Dir(indexPage), l[3])
			isItem := strings.Contains(body, "\n- "+l[0])
			isItemElsewhere := !isItem && strings.Contains(string(index), "\n- "+l[0])
			if path.Ext(name) != ".md" || isItemElsewhere || slices.Contains(b.pages, name) {
				continue
			}
			if !isItem {
				text, err := fs.ReadFile(b.repo, name)
				if err != nil {
					return err
				}
				title = titleOf(name, text)
			}
			b.pages = append(b.pages, name)
			fmt.Fprintf(&b.summary, "- [%s](%s)\n", title, name)
		}
	}
	return nil
}

func titleOf(name string, text []byte) string {
	if m := heading.FindSubmatch(text); m != nil {
		return string(m[1])
	}
	return name
}

// convertLink returns the form of a page's link for the site, and adds its target to the book. It
// keeps a link that leads nowhere: that is either code, or left for the link check to report.
func (b *book) convertLink(page, original string) string {
	l := link.FindStringSubmatch(original)
	isImage, text, relative, anchor := l[1] != "", l[2], l[3], l[4]
	target := path.Join(path.Dir(page), relative)
	info, err := fs.Stat(b.repo, target)
	switch {
	case err != nil:
		return original
	case path.Ext(target) == ".md":
		if !slices.Contains(b.pages, target) {
			b.pages = append(b.pages, target)
		}
		// mdBook renames these pages, but not the links to them.
		return fmt.Sprintf("[%s](%s%s)", text, strings.Replace(relative, "README.md", "index.md", 1), anchor)
	case b.sourceURL != "" && !isImage:
		return fmt.Sprintf("[%s](%s/%s%s)", text, b.sourceURL, target, anchor)
	case info.IsDir():
		return fmt.Sprintf(`<abbr title="%s in the repository">%s</abbr>`, target, text)
	}
	if content, err := fs.ReadFile(b.repo, target); err == nil {
		b.files[target] = content
	}
	return original
}

package client

import (
	"fmt"
	"net/url"
	"strconv"
	"strings"
)

func topicPath(name, verb string) string { return "/v1/topics/" + url.PathEscape(name) + verb }

func childPath(parent, child string) string {
	return topicPath(parent, "/children/"+url.PathEscape(child))
}

func userPath(name, verb string) string { return "/v1/users/" + url.PathEscape(name) + verb }

// checkPath refuses an escaped path that a server or a proxy could normalize into another one, such
// as "/v1/topics/a/children/..". Escaping does not help, because proxies unescape first. No topic
// or user can have such a name.
func checkPath(path string) error {
	rest, rooted := strings.CutPrefix(path, "/")
	if !rooted {
		return fmt.Errorf("%w: the path %q does not start with a slash", ErrBadRequest, path)
	}
	if rest == "" {
		return nil
	}
	for element := range strings.SplitSeq(rest, "/") {
		name, err := url.PathUnescape(element)
		if err != nil {
			return fmt.Errorf("%w: %w", ErrBadRequest, err)
		}
		if name == "" || name == "." || name == ".." || strings.ContainsAny(name, `/\`) {
			return fmt.Errorf("%w: %q is not a valid name", ErrBadRequest, name)
		}
	}
	return nil
}

// params builds an encoded query string.
type params struct{ text []byte }

func (p *params) add(name, value string) {
	if len(p.text) > 0 {
		p.text = append(p.text, '&')
	}
	p.text = append(p.text, name...)
	p.text = append(p.text, '=')
	p.text = append(p.text, url.QueryEscape(value)...)
}

// addInt adds a parameter unless n is nil.
func (p *params) addInt(name string, n *int) {
	if n != nil {
		p.add(name, strconv.Itoa(*n))
	}
}

func (p *params) String() string { return string(p.text) }

package sqs

import (
	"cmp"
	"maps"
	"net/url"
	"slices"
	"strings"
	"unicode/utf8"
)

// queryNode is a value of a request in the Query protocol. The dotted names of the form's
// parameters make a tree, in which a list has the children "1", "2" and so on:
//
//	MessageAttribute.1.Name=a&MessageAttribute.1.Value.DataType=String
type queryNode struct {
	value    string
	children map[string]*queryNode
}

// maxDepth limits the parts of a parameter's name. The longest that SQS defines has seven.
const maxDepth = 8

// decodeQuery fills q from the given forms, and returns the name of the action.
func decodeQuery(q *request, forms ...string) (action string, err error) {
	var root queryNode
	count := 0
	for _, form := range forms {
		for parameter := range strings.SplitSeq(form, "&") {
			nodes, err := root.add(parameter)
			if err != nil {
				return "", err
			}
			count += max(nodes, 1)
			if count > maxValues {
				return "", errTooManyValues
			}
		}
	}
	return root.child("Action").value, q.read(&root)
}

// add inserts one encoded name=value, and returns the number of new nodes.
func (n *queryNode) add(parameter string) (nodes int, _ error) {
	name, value, _ := strings.Cut(parameter, "=")
	name, nameErr := url.QueryUnescape(name)
	value, valueErr := url.QueryUnescape(value)
	if err := cmp.Or(nameErr, valueErr); err != nil {
		return 0, malformedQuery.errorf("The form has an %v.", err)
	}
	for _, part := range strings.SplitN(name, ".", maxDepth) {
		if part == "member" || part == "entry" { // some clients do not flatten collections
			continue
		}
		if n.children == nil {
			n.children = map[string]*queryNode{}
		}
		if n.children[part] == nil {
			n.children[part] = new(queryNode)
			nodes++
		}
		n = n.children[part]
	}
	n.value = value
	return nodes, nil
}

// child returns the named child, or an empty node.
func (n *queryNode) child(name string) *queryNode { return cmp.Or(n.children[name], new(queryNode)) }

// jsonNames has the members whose names differ between the protocols.
var jsonNames = map[string]string{
	"Attribute":                  "Attributes",
	"AttributeName":              "AttributeNames",
	"MessageAttribute":           "MessageAttributes",
	"MessageAttributeName":       "MessageAttributeNames",
	"MessageSystemAttribute":     "MessageSystemAttributes",
	"MessageSystemAttributeName": "MessageSystemAttributeNames",
	"Tag":                        "Tags",
	"TagKey":                     "TagKeys",

	"SendMessageBatchRequestEntry":             "Entries",
	"DeleteMessageBatchRequestEntry":           "Entries",
	"ChangeMessageVisibilityBatchRequestEntry": "Entries",
}

func (n *queryNode) members(fn func(name []byte, v reader) error) error {
	for _, name := range slices.Sorted(maps.Keys(n.children)) {
		if err := fn([]byte(cmp.Or(jsonNames[name], name)), n.children[name]); err != nil {
			return err
		}
	}
	return nil
}

// list returns the items of a list in order. A single item may lack its index.
func (n *queryNode) list() (items []*queryNode) {
	// order-free: sorted below
	indexes := slices.DeleteFunc(slices.Collect(maps.Keys(n.children)), func(name string) bool {
		return name == "" || strings.Trim(name, "0123456789") != ""
	})
	if len(indexes) == 0 && (n.value != "" || len(n.children) > 0) {
		return []*queryNode{n}
	}
	slices.SortFunc(indexes, func(a, b string) int {
		return cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b))
	})
	for _, index := range indexes {
		items = append(items, n.children[index])
	}
	return items
}

func (n *queryNode) items(fn func(v reader) error) error {
	for _, item := range n.list() {
		if err := fn(item); err != nil {
			return err
		}
	}
	return nil
}

func (n *queryNode) entries(fn func(key string, v reader) error) error {
	for _, item := range n.list() {
		key := cmp.Or(item.child("Name").value, item.child("Key").value)
		if err := fn(key, item.child("Value")); err != nil {
			return err
		}
	}
	return nil
}

func (n *queryNode) text() ([]byte, error)   { return []byte(n.value), nil }
func (n *queryNode) digits() ([]byte, error) { return n.text() }
func (*queryNode) skip() error               { return nil }

// xmlWriter writes a response of the Query protocol. It does not indent, because some clients
// cannot parse an indented error.
type xmlWriter struct {
	buf    []byte
	action *action
	result int // where the content of the result begins in buf
}

const (
	xmlHeader    = `<?xml version="1.0"?>`
	xmlNamespace = ` xmlns="http://queue.amazonaws.com/doc/2012-11-05/"`
)

func (*xmlWriter) contentType() string { return "text/xml" }

func (w *xmlWriter) size() int { return len(w.buf) }

func (w *xmlWriter) write(parts ...string) {
	for _, part := range parts {
		w.buf = append(w.buf, part...)
	}
}

func (w *xmlWriter) begin(buf []byte, a *action) {
	w.buf = buf
	w.action = a
	w.write(xmlHeader, "<", a.name, "Response", xmlNamespace, ">")
	if !a.noResult {
		w.write("<", a.name, "Result>")
	}
	w.result = len(w.buf)
}

func (w *xmlWriter) end(requestID string) []byte {
	switch {
	case w.action.noResult:
	case len(w.buf) == w.result:
		w.buf = append(w.buf[:w.result-len(">")], "/>"...)
	default:
		w.write("</", w.action.name, "Result>")
	}
	w.write("<ResponseMetadata><RequestId>", requestID, "</RequestId></ResponseMetadata>")
	w.write("</", w.action.name, "Response>")
	return w.buf
}

func (w *xmlWriter) failure(buf []byte, e *apiError, requestID string) []byte {
	w.buf = buf
	if e.fault == unknownOperation {
		w.write("<", e.code, "/>")
		return w.buf
	}
	w.write(xmlHeader, "<ErrorResponse", xmlNamespace, "><Error>")
	w.text("Type", e.party())
	w.text("Code", e.code)
	w.text("Message", e.text)
	w.write("<Detail/></Error><RequestId>", requestID, "</RequestId></ErrorResponse>")
	return w.buf
}

// xmlEscapes includes CR, because a parser would turn it into LF.
var xmlEscapes = [utf8.RuneSelf]string{
	'<': "&lt;", '>': "&gt;", '&': "&amp;", '"': "&quot;", '\r': "&#xD;",
}

func (w *xmlWriter) text(name, value string) {
	w.write("<", name, ">")
	for _, r := range value {
		switch {
		case !isTextRune(r): // XML has no way to write it
			w.buf = utf8.AppendRune(w.buf, utf8.RuneError)
		case r < utf8.RuneSelf && xmlEscapes[r] != "":
			w.write(xmlEscapes[r])
		default:
			w.buf = utf8.AppendRune(w.buf, r)
		}
	}
	w.write("</", name, ">")
}

func (w *xmlWriter) bytes(name string, value []byte) { w.text(name, string(value)) }
func (w *xmlWriter) literal(name, value string)      { w.text(name, value) }
func (*xmlWriter) open(*collection)                  {}
func (*xmlWriter) close(*collection)                 {}

func (w *xmlWriter) textItem(c *collection, key, value string) {
	if c.key == "" {
		w.text(c.element, value)
		return
	}
	w.write("<", c.element, ">")
	w.text(c.key, key)
	w.text("Value", value)
	w.write("</", c.element, ">")
}

func (w *xmlWriter) beginItem(c *collection, key string) {
	w.write("<", c.element, ">")
	if c.key != "" {
		w.text(c.key, key)
		w.write("<Value>")
	}
}

func (w *xmlWriter) endItem(c *collection) {
	if c.key != "" {
		w.write("</Value>")
	}
	w.write("</", c.element, ">")
}

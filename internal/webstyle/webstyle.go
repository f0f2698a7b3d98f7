// Package webstyle holds the style sheet that the console and the HTML reports share.
package webstyle

import _ "embed"

// CSS defines the light and dark palettes and styles the basic elements. Each page appends its own
// layout.
//
//go:embed base.css
var CSS string

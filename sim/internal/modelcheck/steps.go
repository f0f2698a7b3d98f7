package modelcheck

import (
	"strconv"
	"strings"
)

// Emit takes one possible next state. story describes the step; a and b replace $a and $b in it.
type Emit[S comparable] func(next S, story string, a, b int)

// Protocol is a [Model] whose states show by themselves whether they are wrong.
type Protocol[S comparable] struct {
	First S
	Steps func(S, Emit[S]) // emits each possible step
	Wrong func(S) string   // "" for a good state
}

// Start implements [Model].
func (p Protocol[S]) Start() S { return p.First }

// Next implements [Model].
func (p Protocol[S]) Next(s S, tell bool, emit func(next S, wrong, story string)) {
	p.Steps(s, func(next S, story string, a, b int) {
		if tell {
			story = strings.NewReplacer("$a", strconv.Itoa(a), "$b", strconv.Itoa(b)).Replace(story)
		}
		emit(next, p.Wrong(next), story)
	})
}

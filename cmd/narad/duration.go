package main

import (
	"time"

	"github.com/spf13/pflag"

	"narad/server/declare/terms"
)

const day = 24 * time.Hour

func millis(ms int64) time.Duration { return time.Duration(ms) * time.Millisecond }

func millisText(ms int64) string { return terms.Millis(ms) }

// durationVar is [pflag.FlagSet.DurationVar] with days.
func durationVar(f *pflag.FlagSet, p *time.Duration, name string, value time.Duration, usage string) {
	*p = value
	f.Var((*durationValue)(p), name, usage)
}

// durationValue implements [pflag.Value].
type durationValue time.Duration

func (v *durationValue) Type() string { return "duration" }

func (v *durationValue) Set(text string) error {
	d, err := terms.ParseDuration(text)
	*v = durationValue(d)
	return err
}

func (v *durationValue) String() string {
	if *v == 0 {
		return "0" // pflag then shows no default
	}
	return terms.Duration(time.Duration(*v))
}

// Package flagtext makes flags read values as our programs print them, and as people mean them.
// By itself, pflag takes 010 for 8, and knows neither "7d" nor "yes".
//
// This package is not a stable API.
package flagtext

import (
	"errors"
	"math"
	"regexp"
	"slices"
	"strconv"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"narad/server/declare/terms"
)

// rewriting passes a flag's text through a function before the flag parses it.
type rewriting struct {
	pflag.Value
	rewrite func(string) (string, error)
}

func (r rewriting) Set(text string) error {
	text, err := r.rewrite(text)
	if err != nil {
		return err
	}
	return r.Value.Set(text)
}

// AdaptAll calls [Adapt] for the flags of a command and of all commands below it.
func AdaptAll(cmd *cobra.Command) {
	Adapt(cmd.Flags())
	Adapt(cmd.PersistentFlags())
	for _, sub := range cmd.Commands() {
		AdaptAll(sub)
	}
}

// Adapt changes the flags that are defined in set. Integers are decimal even with leading zeros,
// durations may have days, booleans may be yes or no, and other numbers must be finite.
func Adapt(set *pflag.FlagSet) {
	set.VisitAll(func(f *pflag.Flag) {
		switch f.Value.Type() {
		case "int", "int32", "int64", "uint", "uint32":
			f.Value = rewriting{f.Value, onlyDecimal}
		case "uint64": // a seed, which the simulator may print in hexadecimal
			f.Value = rewriting{f.Value, decimal}
		case "float64":
			f.Value = rewriting{f.Value, finite}
		case "bool":
			f.Value = rewriting{f.Value, yesOrNo}
		case "duration":
			f.Value = rewriting{f.Value, withDays}
			if f.DefValue == "0s" {
				f.DefValue = "0" // the only zero that pflag leaves out of the help for a type of ours
			}
		}
	})
}

// ZeroIs lets a flag take words, such as "forever", in place of 0.
func ZeroIs(set *pflag.FlagSet, name string, words ...string) { alias(set.Lookup(name), "0", words) }

// EmptyIs lets a flag take words, such as "none", in place of "".
func EmptyIs(set *pflag.FlagSet, name string, words ...string) { alias(set.Lookup(name), "", words) }

func alias(f *pflag.Flag, value string, words []string) {
	f.Value = rewriting{f.Value, func(text string) (string, error) {
		if slices.Contains(words, text) {
			return value, nil
		}
		return text, nil
	}}
}

func decimal(text string) (string, error) { return terms.Decimal(text), nil }

var basePrefix = regexp.MustCompile(`^[+-]?0[xXoObB]`)

// onlyDecimal refuses a prefix with which pflag would choose another base. It leaves words to the
// flag, which may know them.
func onlyDecimal(text string) (string, error) {
	if basePrefix.MatchString(text) {
		return "", errors.New("expected a decimal number")
	}
	return decimal(text)
}

func finite(text string) (string, error) {
	if v, _ := strconv.ParseFloat(text, 64); math.IsNaN(v) || math.IsInf(v, 0) {
		return "", errors.New("expected a number")
	}
	return text, nil
}

func yesOrNo(text string) (string, error) {
	if text == "yes" || text == "no" {
		return strconv.FormatBool(text == "yes"), nil
	}
	return text, nil
}

// withDays leaves any error to the flag, which may know more words.
func withDays(text string) (string, error) {
	if d, err := terms.ParseDuration(text); err == nil {
		return d.String(), nil
	}
	return text, nil
}

package main

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"os/exec"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/spf13/pflag"

	"narad/sim/history"
	"narad/sim/model"
)

// allowed is the value of --allow. Like the planted bug, it applies to every run of this process,
// and to every command that it suggests.
var allowed model.Allowance

// registerAllow adds --allow to a command.
func registerAllow(set *pflag.FlagSet) {
	allowed = nil
	set.Var((*allowFlag)(&allowed), "allow",
		"count the violations of these `rules` and go on: a class (design, durability or promise), "+
			"rules such as COM-05, or checks such as check/cadence")
}

// allowFlag is the [pflag.Value] of --allow.
type allowFlag model.Allowance

func (a *allowFlag) String() string { return model.Allowance(*a).String() }
func (a *allowFlag) Type() string   { return "rules" }

func (a *allowFlag) Set(list string) error {
	for name := range strings.SplitSeq(list, ",") {
		if err := checkAllowable(name); err != nil {
			return err
		}
		*a = append(*a, name)
	}
	return nil
}

// checkAllowable returns an error unless name is a class, a rule, a check or a package of checks.
func checkAllowable(name string) error {
	if _, isRule := model.ClassOf(name); isRule || slices.Contains(model.Classes(), model.Class(name)) {
		return nil
	}
	pkg, check, isCheck := strings.Cut(name, "/")
	if !isCheck || !slices.Contains([]string{"check", "fronts", "history", "model", "workload"}, pkg) {
		return fmt.Errorf("%q is not design, durability or promise, nor a rule that the simulator checks, "+
			"such as COM-05, nor a check, such as check/cadence", name)
	}
	if check == "" {
		return nil
	}
	for p := range (history.Tally{}) {
		if history.Promise(p).Check() == name {
			return nil
		}
	}
	// Any other check is named after its source file, of which a binary has no list.
	files, err := exec.Command("go", "list", "-f", `{{join .GoFiles " "}}`, "narad/sim/"+pkg).Output()
	if err != nil {
		return fmt.Errorf("the name of a check needs the go tool and a checkout; allow its rule instead: %w", err)
	}
	if pkg == "history" || !slices.Contains(strings.Fields(string(files)), check+".go") {
		return fmt.Errorf("there is no check %s", name)
	}
	return nil
}

// allowArgs returns the arguments that pass --allow on to a suggested command.
func allowArgs() string {
	if len(allowed) == 0 {
		return ""
	}
	return " --allow " + allowed.String()
}

// classes is the part of a verdict that says how each class of rules has fared.
type classes struct {
	allowed model.Tally // the violations that --allow has let pass
	broken  model.Tally // the runs that each rule has ended
	judged  bool        // it is about simulated runs
	ended   int         // the runs that have failed, also without a violation
}

// add counts a run's result.
func (c *classes) add(allowed model.Tally, err error) {
	c.judged = true
	c.allowed.Add(allowed)
	if v, ok := errors.AsType[*model.Violation](err); ok {
		c.broken.Add(model.Tally{v.Invariant: 1})
	}
	if err != nil {
		c.ended++
	}
}

// write prints a line for each class, if a rule was broken or any might have been allowed.
func (c classes) write(to io.Writer) {
	if !c.judged || len(allowed)+len(c.allowed)+len(c.broken) == 0 {
		return
	}
	for _, class := range model.Classes() {
		fmt.Fprintf(to, "%-11s %s\n", class, c.describe(class))
	}
	if len(rulesOf(model.Design, c.broken)) > 0 {
		fmt.Fprintln(to, "That is only today's design. To go on, and learn whether yours is safe, add --allow design.")
	}
}

func (c classes) describe(class model.Class) string {
	var parts, broken, counted []string
	for _, rule := range rulesOf(class, c.broken) {
		if risk := model.Endangered(rule); risk != "" {
			rule += ", which endangers " + risk
		}
		broken = append(broken, rule)
	}
	for _, rule := range rulesOf(class, c.allowed) {
		counted = append(counted, fmt.Sprintf("%s ×%s", rule, humanize.Comma(int64(c.allowed[rule]))))
	}
	if len(broken) > 0 {
		parts = append(parts, "BROKEN: "+strings.Join(broken, "; "))
	}
	if len(counted) > 0 {
		parts = append(parts, "broken, and allowed: "+strings.Join(counted, ", "))
	}
	switch {
	case len(parts) > 0:
		return strings.Join(parts, "; ")
	case c.ended > 0:
		return "not judged after the failure"
	}
	return "kept"
}

// rulesOf returns the sorted rules of a class that t has counted.
func rulesOf(class model.Class, t model.Tally) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(t)), func(rule string) bool {
		has, _ := model.ClassOf(rule)
		return has != class
	})
}

package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"

	"narad/sim/mutants"
)

func parseMutate(line string) (*mutateFlags, error) {
	f := new(mutateFlags)
	set := pflag.NewFlagSet("", pflag.ContinueOnError)
	f.register(set)
	if err := set.Parse(strings.Fields(line)); err != nil {
		return nil, err
	}
	return f, f.validate(set)
}

func TestMutateRefusesBadFlags(t *testing.T) {
	for line, want := range map[string]string{
		"wal":                      "select sites with --only",
		"-- -seed 1":               "need --only",
		"--kinds calls":            "unknown kind",
		"--sample 0":               "at least 1",
		"--sample-seed 2":          "needs --sample",
		"--diff=":                  "needs a git revision",
		"--survey-only --sample 1": "cannot be combined",
		"--budget 0":               "must be positive",
		"--runs node":              "not PROFILE=COUNT",
		"--runs=":                  "not PROFILE=COUNT",
		"--tests (":                "missing closing",
		"--runs nod=1":             "unknown profile",
		"--runs node=1,node=2":     "listed twice",
	} {
		_, err := parseMutate(line)
		require.ErrorContains(t, err, want, line)
	}
}

func TestMutateShardsCoverTheSample(t *testing.T) {
	var sites []mutants.Site
	for i := range 50 {
		name := fmt.Sprint(i)
		sites = append(sites, mutants.Site{ID: name, Key: name, Kind: mutants.Kinds[i%len(mutants.Kinds)]})
	}
	pick := func(line string) []mutants.Site {
		f, err := parseMutate(line)
		require.NoError(t, err)
		return f.selectMutants(sites)
	}
	require.Len(t, pick(""), 20, "conditions and calls")
	require.Len(t, pick("--sample 7"), 7)
	require.ElementsMatch(t, pick("--sample 7"),
		append(pick("--sample 7 --shard 1/2"), pick("--sample 7 --shard 2/2")...))
}

func TestMutateReproduces(t *testing.T) {
	f, err := parseMutate("--sample 7 --first 9")
	require.NoError(t, err)
	found := mutants.Finding{Site: mutants.Site{ID: "abc"}}
	require.Equal(t, "go run ./cmd/narad-sim mutate --only abc --first=9", f.reproduce(found))

	found.Run = mutants.Run{Profile: "cluster", Seed: 3}
	t.Setenv(mutants.DroppedVariable, "abc")
	suggested := command("-quiet -profile cluster -seed 3")
	t.Setenv(mutants.DroppedVariable, "")
	require.Equal(t, suggested, f.reproduce(found))
}

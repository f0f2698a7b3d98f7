package workload

import (
	"os"
	"reflect"
	"regexp"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/sim"
	"narad/sim/disk"
)

// docs/internals/simulator.md lists exactly what a seed generates: every field of a plan, its clients,
// topics, scheduling and disk.
func TestPlanFieldsAreDocumented(t *testing.T) {
	text, err := os.ReadFile("../../docs/internals/simulator.md")
	require.NoError(t, err)
	listed := map[string]bool{}
	for _, m := range regexp.MustCompile("(?m)^\\| `([A-Z][A-Za-z.]+)` \\|").FindAllStringSubmatch(string(text), -1) {
		require.False(t, listed[m[1]], "%s is listed twice", m[1])
		listed[m[1]] = true
	}
	var names []string
	add := func(prefix string, of any, but ...string) {
		skip := map[string]bool{}
		for _, b := range but {
			skip[b] = true
		}
		v := reflect.TypeOf(of)
		for i := range v.NumField() {
			if name := v.Field(i).Name; !skip[name] {
				names = append(names, prefix+name)
			}
		}
	}
	p := plan{}
	add("", p, "Clients", "Policy", "Latency", "Topics", "Cluster", "Tracked")
	add("Tracked.", trackedPlan{})
	add("Cluster.", clusterPlan{})
	add("Clients.", p.Clients)
	add("Policy.", p.Policy, "ChangeGap")
	add("Latency.", p.Latency, "Meta")
	names = append(names, "Topics", "Topics.Partitions", "Topics.Visibility", "Topics.MaxInFlight", "Topics.MaxAckedAhead", "Topics.RetentionMs")
	for _, name := range names {
		require.True(t, listed[name], "docs/internals/simulator.md does not describe how %s is generated", name)
		delete(listed, name)
	}
	require.Empty(t, listed, "docs/internals/simulator.md lists a field that is not generated")
}

// Each seed generates its own mix: plans differ in nearly every field.
func TestPlansDiffer(t *testing.T) {
	values := map[string]map[any]bool{}
	var see func(prefix string, v reflect.Value)
	see = func(prefix string, v reflect.Value) {
		for i := range v.NumField() {
			name, f := prefix+v.Type().Field(i).Name, v.Field(i)
			switch f.Kind() {
			case reflect.Struct:
				see(name+".", f)
			case reflect.Slice:
				if values[name] == nil {
					values[name] = map[any]bool{}
				}
				values[name][f.Len()] = true
			default:
				if values[name] == nil {
					values[name] = map[any]bool{}
				}
				values[name][f.Interface()] = true
			}
		}
	}
	for seed := uint64(1); seed <= 1500; seed++ {
		policy := policyOf(seed, NodeProfile)
		see("", reflect.ValueOf(planFor(sim.New(sim.Options{Seed: seed, Policy: policy}), seed, policy, NodeProfile)))
	}
	fixed := map[string]bool{"Cluster": true, "Machines": true, "Parked": true, "Policy.ChangeGap": true, "Latency.Meta.Min": true, "Latency.Meta.Max": true, "Latency.Stall.Max": true}
	for name, seen := range values { // order-free: each on its own
		require.True(t, fixed[name] || len(seen) > 1, "%s is the same in every plan", name)
	}
	require.Len(t, values["Personality"], len([]disk.Personality{disk.Adversarial, disk.Ordered}))
}

// The node profile combines every feature with every disk fault.
func TestDimensionsMeet(t *testing.T) {
	met := map[[2]string]bool{}
	for seed := uint64(1); seed <= 6000; seed++ {
		policy := policyOf(seed, NodeProfile)
		p := planFor(sim.New(sim.Options{Seed: seed, Policy: policy}), seed, policy, NodeProfile)
		for _, a := range p.Mix {
			for _, b := range p.Mix {
				met[[2]string{a, b}] = true
			}
		}
	}
	for _, o := range diskTroubles {
		for _, f := range slices.Concat(sharedFeatures, []feature{topicChanges, inspecting}) {
			require.True(t, met[[2]string{string(o.name), string(f)}], "%s never meets %s", f, o.name)
		}
	}
}

func TestUnusedAPI(t *testing.T) {
	require.Subset(t, API(), []string{"Engine.Redrive", "Message.Delay", "TopicPatch.Backoff"})

	var u usage
	u.note("AlterTopic", &engine.TopicPatch{DedupRecords: new(0)}, nil)
	u.note("Redrive", &engine.RedriveRequest{To: "refused"}, engine.ErrInvalid)
	goals := map[string]int{}
	u.addTo(goals)
	used := []string{"Engine.AlterTopic", "TopicPatch.DedupRecords"}
	require.ElementsMatch(t, API(), append(Unused(goals), used...))
}

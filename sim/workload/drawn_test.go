package workload

import (
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/sim/disk"
)

// Each seed generates its own mix: plans differ in nearly every field.
func TestPlansDiffer(t *testing.T) {
	values := map[string]map[any]bool{}
	var see func(prefix string, v reflect.Value)
	see = func(prefix string, v reflect.Value) {
		for i := range v.NumField() {
			name, f := prefix+v.Type().Field(i).Name, v.Field(i)
			switch f.Kind() {
			case reflect.Struct:
				if v.Type().Field(i).Anonymous {
					see(prefix, f)
				} else {
					see(name+".", f)
				}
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
		see("", reflect.ValueOf(newRun(Options{Seed: seed}).plan))
	}
	fixed := map[string]bool{"Machines": true, "Parked": true, "FromFile": true, "ScrubInterval": true, "Policy.ChangeGap": true, "Latency.Meta.Min": true, "Latency.Meta.Max": true, "Latency.Stall.Max": true}
	for name, seen := range values { // order-free: each on its own
		require.True(t, fixed[name] || len(seen) > 1, "%s is the same in every plan", name)
	}
	require.Len(t, values["Personality"], len([]disk.Personality{disk.Adversarial, disk.Ordered}))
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

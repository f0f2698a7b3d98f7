package workload

import (
	"fmt"
	"strings"

	"narad/engine"
	"narad/env"
	"narad/internal/metastore"
	"narad/sim"
	"narad/sim/plan"
)

// Some runs with tracked topics give messages typed attributes, and topics an owner, a
// schema, properties and tags. The engine only stores these, so the check is that they come back
// unchanged, and that concurrent edits lose no tag (SQS-21).

const topicOwner = "owner"

func init() {
	features.Register(plan.Feature{
		Name: "attributes and tags", Stage: plan.Topics, Share: 33, Adjust: annotateTopics,
		Needs: needs(needsMixedLoad, plan.Needing("only a tracked topic stores attributes",
			tracking)),
	})
}

func annotateTopics(_ *sim.World, p *plan.Plan) {
	p.Annotated = true
	for i := range p.Topics {
		if spec := &p.Topics[i]; spec.Tracked {
			// A dead-letter topic cannot have a schema, so only the first topic gets one.
			if i == 0 {
				spec.Schema = []byte("{}")
			}
			if p.Cluster == nil {
				spec.Owner = topicOwner
			}
			spec.Tags, spec.Properties = map[string]string{"tag0": ""}, map[string]string{"last": ""}
		}
	}
}

// annotations is the state of an annotated run.
type annotations struct {
	random *env.Stream // nil until the first draw
	tagged []tag       // in the order of the responses; no tag is ever removed
}

type tag struct {
	topic engine.Incarnation
	key   string
}

func (r *run) drawAnnotation(n int) int {
	if r.annotations.random == nil {
		r.annotations.random = r.e.Stream("annotations")
	}
	return r.annotations.random.IntN(n)
}

// drawTyped returns the typed attributes of a message, deliberately unsorted. A few are larger than
// the limit for headers, which does not apply to them.
func (r *run) drawTyped(id int) []engine.Attribute {
	if !r.plan.Annotated {
		return nil
	}
	size := r.drawAnnotation(8)
	if r.drawAnnotation(200) == 0 {
		size = 3 * engine.MaxHeaderBytes
	}
	all := []engine.Attribute{
		{Name: "name", Type: "Binary.x", Value: strings.Repeat("\xff", size)},
		{Name: "Name", Type: "Number", Value: fmt.Sprint(id)},
		{Name: "AWS.SenderId", Type: "String", Value: "é\n"},
	}
	return all[:1+r.drawAnnotation(len(all))]
}

// annotate adds a tag and a property to a patch. The function that it returns checks the topic
// after the patch has succeeded: it has both, and every tag that it had been given before (SQS-21).
func (r *run) annotate(patch *engine.TopicPatch) (check func(after metastore.Topic)) {
	if !r.plan.Annotated {
		return func(metastore.Topic) {}
	}
	key := fmt.Sprint("tag", r.drawAnnotation(metastore.MaxLabels))
	patch.Tags = &engine.MapEdit{Set: map[string]string{key: ""}}
	patch.Properties = &engine.MapEdit{Set: map[string]string{"last": key}}
	earlier := len(r.annotations.tagged)

	return func(after metastore.Topic) {
		if last, _ := after.Properties.Get("last"); last != key || after.ModifiedAt < after.CreatedAt {
			r.fail("SQS-21", "topic %s has the property %q instead of %q, and was modified at %d",
				after.Name, last, key, after.ModifiedAt)
		}
		own := tag{after.ID, key}
		for _, t := range append([]tag{own}, r.annotations.tagged[:earlier]...) {
			if _, found := after.Tags.Get(t.key); !found && t.topic == after.ID {
				r.fail("SQS-21", "topic %s has lost its tag %s", after.Name, t.key)
			}
		}
		r.annotations.tagged = append(r.annotations.tagged, own)
	}
}

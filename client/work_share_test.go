package client

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// sharing returns a worker of two topics, and a function that charges them for a fetch.
func sharing(a, b *workTopic) (w *work, serve func(ofA, ofB int) []*batch) {
	w = &work{topics: []*workTopic{a, b}}
	return w, func(ofA, ofB int) []*batch {
		batches := []*batch{{work: w, topic: a, jobs: make([]job, ofA)}, {work: w, topic: b, jobs: make([]job, ofB)}}
		w.noteServed(batches)
		return batches
	}
}

func TestTopicWithATrickleSavesUpNoTurns(t *testing.T) { // CON-51
	trickle, bulk := &workTopic{weight: 10}, &workTopic{weight: 1}
	_, serve := sharing(trickle, bulk)
	for range 100 {
		serve(1, 1)
	}
	require.LessOrEqual(t, bulk.served-trickle.served, maxLag+1.0)
}

func TestJobThatGoesBackIsNotCharged(t *testing.T) { // CON-51
	quick, slow := &workTopic{weight: 1}, &workTopic{weight: 1}
	w, serve := sharing(quick, slow)
	b := serve(3, 3)[1]
	for i := range b.jobs[1:] {
		b.jobs[i] = job{batch: b, taken: true} // so that its release sends nothing
		w.queue = append(w.queue, &b.jobs[i])
	}
	w.releaseQueued(time.Millisecond)
	require.Equal(t, []float64{3, 1}, []float64{quick.served, slow.served})
}

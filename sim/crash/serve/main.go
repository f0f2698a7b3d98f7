// Command serve is the workload and the check with which "narad-sim crash" tests "narad serve". Run
// it with "make crash".
//
//	serve load NARAD    create, change and delete topics and users; produce, consume and ack
//	serve verify NARAD  restart the server and compare it with the ack lines on standard input
//
// NARAD is the path of the narad binary. Both commands keep the server's data below the working
// directory.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"narad/client"
)

func main() {
	run := map[string]func(context.Context, string) error{"load": load, "verify": verify}
	if len(os.Args) != 3 || run[os.Args[1]] == nil {
		fmt.Fprintln(os.Stderr, "usage: serve load|verify NARAD")
		os.Exit(2)
	}
	if err := run[os.Args[1]](context.Background(), os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// The facts that the workload prints, as "ack FACT SUBJECT". A destructive request is announced
// before it is sent, because it may take effect without being acknowledged.
const (
	created   = "created"  // topic/NAME or user/NAME
	changed   = "changed"  // the topic has newInFlight, or the user has a grant
	deleting  = "deleting" // announced
	deleted   = "deleted"
	sending   = "sending" // announced; the subject is the payload, TOPIC/ID/PADDING
	produced  = "produced"
	acking    = "acking"    // announced
	settled   = "settled"   // acked before a graceful stop
	aged      = "aged"      // acked more than ackWindow ago
	rejecting = "rejecting" // announced
)

// ackWindow is the age beyond which a power loss must not undo an ack (INV-09): the default commit
// interval, one tick, and an allowance for slow syncs on a busy machine.
const ackWindow = time.Second + tick + 2*time.Second

// tick is the default interval at which the server writes consumer state to the page cache.
const tick = 100 * time.Millisecond

const newInFlight = 777

// The second run's kept topic is tracked. Its dead-letter topic sorts after it, and so is verified
// after it.
const (
	trackedTopic = "b-kept"
	deadLetters  = "b-letters"
)

func ack(fact, subject string) { fmt.Println("ack", fact, subject) }

// load runs the server twice, so that the recording includes a shutdown and a recovery.
func load(ctx context.Context, binary string) error {
	for _, name := range []string{"a", "b"} {
		s, err := start(ctx, binary, true)
		if err != nil {
			return err
		}
		var acked []string
		var g errgroup.Group
		g.Go(func() error { return users(ctx, s.Client, name) })
		g.Go(func() (err error) { acked, err = topics(ctx, s.Client, name); return err })
		if err := errors.Join(g.Wait(), awaitSnapshot(), s.stop()); err != nil {
			return s.explain(err)
		}
		for _, payload := range acked {
			ack(settled, payload)
		}
	}
	return nil
}

func users(ctx context.Context, c *client.Client, prefix string) error {
	kept, gone := prefix+"-kept", prefix+"-gone"
	for _, name := range []string{kept, gone} {
		if _, err := c.CreateUser(ctx, name, password, nil); err != nil {
			return err
		}
		ack(created, "user/"+name)
	}
	grants := []client.Grant{{Action: "produce", Patterns: []string{"*"}}}
	if _, err := c.SetGrants(ctx, kept, grants); err != nil {
		return err
	}
	ack(changed, "user/"+kept)
	ack(deleting, "user/"+gone)
	if err := c.DeleteUser(ctx, gone); err != nil {
		return err
	}
	ack(deleted, "user/"+gone)
	return nil
}

// topics returns the payloads of the messages that it acked.
func topics(ctx context.Context, c *client.Client, prefix string) (acked []string, err error) {
	kept, gone := prefix+"-kept", prefix+"-gone"
	for _, topic := range []string{kept, gone} {
		spec := client.TopicSpec{Name: topic, Partitions: 3}
		if topic == trackedTopic {
			if _, err := c.CreateTopic(ctx, client.TopicSpec{Name: deadLetters}); err != nil {
				return nil, err
			}
			ack(created, "topic/"+deadLetters)
			spec.MaxDeliveries, spec.DeadLetterTopic = 3, deadLetters
		}
		if _, err := c.CreateTopic(ctx, spec); err != nil {
			return nil, err
		}
		ack(created, "topic/"+topic)
		if err := produce(ctx, c, topic); err != nil {
			return nil, err
		}
	}
	var unacked *client.Message
	for i := range 6 {
		m, err := c.Consume(ctx, kept, client.ConsumeOptions{Wait: 10 * time.Second})
		if err != nil {
			return nil, err
		}
		if i == 0 && kept == trackedTopic {
			ack(rejecting, string(m.Payload))
			if err := c.Reject(ctx, kept, m.Handle); err != nil {
				return nil, err
			}
		}
		if i%3 == 0 {
			unacked = m
			continue // leave a gap, so that later acks are ahead of the frontier
		}
		ack(acking, string(m.Payload))
		if err := c.Ack(ctx, kept, m.Handle); err != nil {
			return nil, err
		}
		acked = append(acked, string(m.Payload))
		// A partition's first write of consumer state is synced at once. Let each ack have its own
		// write. There are more acks than partitions, so one depends on a later writeout.
		sleepAwake(3 * tick)
	}
	// The changes below provide crash points at which only the committer's regular writeout can
	// have made these acks durable.
	sleepAwake(ackWindow)
	for _, payload := range acked {
		ack(aged, payload)
	}

	if _, err := c.PatchTopic(ctx, kept, client.TopicPatch{MaxInFlight: new(newInFlight)}); err != nil {
		return nil, err
	}
	ack(changed, "topic/"+kept)
	ack(deleting, "topic/"+gone)
	if err := c.DeleteTopic(ctx, gone); err != nil {
		return nil, err
	}
	ack(deleted, "topic/"+gone)
	// In the tracked topic, the lease would outlast the stop and hide its message from the check.
	return acked, c.Nack(ctx, kept, unacked.Handle)
}

// sleepAwake sleeps for d in short steps. Time in which the machine is stalled, and the server with
// it, therefore hardly counts.
func sleepAwake(d time.Duration) {
	const step = 10 * time.Millisecond
	for range d / step {
		time.Sleep(step)
	}
}

// produce sends messages of up to three sectors from concurrent producers. In the tracked topic it
// sends each twice with the same ID, and adds one that is never due.
func produce(ctx context.Context, c *client.Client, topic string) error {
	var g errgroup.Group
	g.SetLimit(3)
	for i := range 9 {
		g.Go(func() error {
			payload := fmt.Sprintf("%s/%d/%s", topic, i, strings.Repeat("x", i*150))
			ack(sending, payload)
			m := client.Outgoing{Topic: topic, Payload: []byte(payload)}
			if topic == trackedTopic {
				m.ID = idOf(payload)
			}
			if err := c.Produce(ctx, m); err != nil {
				return err
			}
			ack(produced, payload)
			if m.ID == "" {
				return nil
			}
			return c.Produce(ctx, m)
		})
	}
	if topic == trackedTopic {
		g.Go(func() error {
			return c.Produce(ctx, client.Outgoing{
				Topic:   topic,
				Payload: []byte("delayed"),
				Delay:   24 * time.Hour,
			})
		})
	}
	return g.Wait()
}

func idOf(payload string) string { return strings.TrimRight(payload, "x") }

// awaitSnapshot makes sure that the recording includes a Raft snapshot, and with it a compaction.
func awaitSnapshot() error {
	for deadline := time.Now().Add(timeout); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		if found, _ := filepath.Glob(dataDir + "/raft/snapshots/*"); len(found) > 0 {
			return nil
		}
	}
	return errors.New("the server took no Raft snapshot")
}

// facts holds the subjects of each fact.
type facts map[string][]string

func (f facts) has(fact, subject string) bool { return slices.Contains(f[fact], subject) }

func verify(ctx context.Context, binary string) error {
	f := facts{}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		f[words[1]] = append(f[words[1]], words[2])
	}
	// Checking a password takes longer than the rest, so do it only for crashes in the first start,
	// which creates the root user.
	s, err := start(ctx, binary, len(f) == 0)
	if err != nil {
		return err
	}
	defer s.kill()
	return s.explain(f.verify(ctx, s.Client))
}

func (f facts) verify(ctx context.Context, c *client.Client) error {
	topics, err := c.Topics(ctx)
	if err != nil {
		return err
	}
	users, err := c.Users(ctx)
	if err != nil {
		return err
	}
	isChanged := map[string]bool{} // by existing subject
	for _, t := range topics {
		isChanged["topic/"+t.Name] = t.MaxInFlight == newInFlight
	}
	for _, u := range users {
		isChanged["user/"+u.Name] = len(u.Grants) > 0
	}
	for _, subject := range f[created] {
		switch change, exists := isChanged[subject]; {
		case !exists && !f.has(deleting, subject):
			return fmt.Errorf("%s was created, but does not exist", subject)
		case exists && f.has(deleted, subject):
			return fmt.Errorf("%s was deleted, but exists", subject)
		case !change && f.has(changed, subject):
			return fmt.Errorf("%s was changed, but has its old settings", subject)
		}
	}
	delivered := map[string]string{} // the latest topic, by payload
	for _, t := range topics {
		if err := f.verifyMessages(ctx, c, t.Name, delivered); err != nil {
			return err
		}
	}
	return nil
}

// verifyMessages drains a topic. Every produced message must be delivered unless it was being
// acked, and the topic must accept and deliver a new one. One that was being rejected may come from
// the dead-letter topic instead.
func (f facts) verifyMessages(
	ctx context.Context, c *client.Client, topic string, delivered map[string]string,
) error {
	probe := topic + "/probe"
	if err := c.Produce(ctx, client.Outgoing{Topic: topic, Payload: []byte(probe)}); err != nil {
		return err
	}
	missing := []string{probe}
	for _, payload := range f[produced] {
		untouched := strings.HasPrefix(payload, topic+"/") && !f.has(acking, payload) &&
			!f.has(rejecting, payload)
		deadLettered := topic == deadLetters && f.has(rejecting, payload) && delivered[payload] == ""
		if untouched || deadLettered {
			missing = append(missing, payload)
		}
	}
	for {
		var o client.ConsumeOptions
		if len(missing) > 0 {
			o.Wait = 5 * time.Second
		}
		batch, err := c.ConsumeBatch(ctx, topic, o)
		switch {
		case errors.Is(err, client.ErrEmpty) && len(missing) > 0:
			return fmt.Errorf("%d messages were lost, such as %.20s", len(missing), missing[0])
		case errors.Is(err, client.ErrEmpty):
			return nil
		case err != nil:
			return err
		}
		for _, m := range batch {
			payload := string(m.Payload)
			if payload != probe && !f.has(sending, payload) {
				return fmt.Errorf("%.40q was delivered, but never produced or not due", payload)
			}
			if f.has(settled, payload) {
				return fmt.Errorf("%.20s was acked before a graceful stop, but delivered again",
					payload)
			}
			if f.has(aged, payload) {
				return fmt.Errorf("%.20s was acked over %v before the power loss, but delivered again",
					payload, ackWindow)
			}
			if payload != probe && strings.HasPrefix(payload, trackedTopic) && m.ID != idOf(payload) {
				return fmt.Errorf("%.20s has the ID %q", payload, m.ID)
			}
			if topic == trackedTopic && delivered[payload] == topic {
				return fmt.Errorf("%.20s has an ID, but was delivered twice", payload)
			}
			delivered[payload] = topic
			missing = slices.DeleteFunc(missing, func(p string) bool { return p == payload })
		}
	}
}

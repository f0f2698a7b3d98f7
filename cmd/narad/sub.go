package main

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"narad/client"
)

// subWait is the long-poll duration of a consume request.
const subWait = 10 * time.Second

// reconnectEvery is the wait between attempts to reach a server that has gone away.
const reconnectEvery = 500 * time.Millisecond

// subscription is one run of the sub command.
type subscription struct {
	app        *app
	client     *client.Client
	topic      string
	partition  *int
	visibility time.Duration
	noAck      bool
	raw        bool
	count      int

	reached bool // the server or its proxy has responded, so the address is right
	down    bool // the last request failed, and is being retried
}

func (a *app) subCommand() *cobra.Command {
	s := subscription{app: a}
	var partition int
	var peek, ack bool
	var from string
	cmd := &cobra.Command{
		Use:   "sub TOPIC",
		Short: "Print messages, and consume them if asked to",
		Long: `Print a topic's messages until interrupted, in this form:

    [p<partition> @<offset>] key=<key> id=<id> delivery=<count> <time> <payload>

The count is followed by a header.<name>=<value> for each header and, for a dead letter, by
dead=<topic>:<reason>:<failures>. The messages of a plain topic have only a key.

By itself the command only looks. With --ack or --count it consumes: it leases each message, prints
it and acks it. On Linux, a message that goes to a pipe is acked once it has been read from there.

In a terminal, control characters appear as escapes such as \x1b. Pipes and files get the bytes
unchanged, as does a terminal with --raw.

A look replays the log from each partition's first unacked message, or with --peek from its oldest,
and continues with new ones. So it can show messages that have been acked; "narad message ls" lists
only the others.

Once it has reached the server, the command waits out restarts and outages. It also waits for a
server that is starting or busy, but exits if nothing responds to its first request.`,
		Args: args(1, 1, "the name of one topic"),
		RunE: func(cmd *cobra.Command, names []string) (err error) {
			consumes := !peek && (ack || s.noAck || s.count > 0)
			switch {
			case s.count < 0:
				return usagef("--count is %d, but must not be negative", s.count)
			case ack && (peek || s.noAck):
				return usagef("use only one of --ack, --no-ack and --peek")
			case cmd.Flags().Changed("from") && consumes:
				return usagef("--from needs --peek")
			case peek && s.noAck:
				return usagef("--peek never acks messages: omit --no-ack")
			case !consumes && s.visibility != 0:
				return usagef("a look takes no leases: omit --visibility")
			case from == "" && peek:
				from = "oldest"
			case from == "":
				from = "unacked"
			}
			if cmd.Flags().Changed("ack") && !ack && consumes && !s.noAck {
				return usagef("to leave messages unacked, use --peek or --no-ack")
			}

			s.topic = names[0]
			s.partition = given(cmd.Flags(), "partition", partition)
			start, err := startOf(from, s.partition != nil)
			if err != nil {
				return err
			}
			if s.client, err = a.client(); err != nil {
				return err
			}
			ctx, stop := untilInterrupt(cmd.Context())
			defer stop()
			switch {
			case consumes:
				return s.run(ctx)
			case !peek:
				a.note("only looking; --ack consumes the messages")
			case isTerminal(a.stderr):
				a.note(`--peek also shows acked messages; "narad message ls" lists the open ones`)
			}
			return s.peek(ctx, start)
		},
	}
	f := cmd.Flags()
	f.IntVar(&partition, "partition", 0, "only this partition (default: all)")
	f.BoolVar(&ack, "ack", false, "consume messages until interrupted")
	f.BoolVar(&s.noAck, "no-ack", false,
		"lease messages, and let the leases expire, which counts as a failure of each")
	durationVar(f, &s.visibility, "visibility", 0,
		"how long each lease lasts, unless the topic is plain (default: the topic's timeout)")
	f.BoolVar(&s.raw, "raw", false, rawUsage)
	f.IntVar(&s.count, "count", 0, "consume this many messages, or with --peek read them, and exit")
	f.BoolVar(&peek, "peek", false, "read messages without consuming them")
	f.StringVar(&from, "from", "",
		"where a look starts: oldest, unacked, newest, or an offset in --partition")
	return cmd
}

// rawUsage is the help for the --raw flag of sub and replay.
const rawUsage = "print only the raw payloads, each followed by a newline"

// run consumes messages until s.count is reached or ctx is done.
func (s *subscription) run(ctx context.Context) error {
	handled := 0
	for s.count == 0 || handled < s.count {
		var m *client.Message
		err := s.retry(ctx, func() (err error) {
			m, err = s.consume(ctx)
			return err
		})
		if err != nil {
			return untilDone(ctx, err)
		}
		if m == nil {
			continue
		}
		handled++
		if err := s.handle(ctx, m, handled == s.count); err != nil {
			return err
		}
	}
	return nil
}

// consume leases one message. It returns nil if there is none.
func (s *subscription) consume(ctx context.Context) (*client.Message, error) {
	o := client.ConsumeOptions{
		Partition: s.partition, Visibility: s.visibility, Grace: time.Second, Fair: true,
	}
	if s.reached && !s.down { // a long poll would delay the proof that the server is up
		o.Wait = subWait
	}
	m, err := s.client.Consume(ctx, s.topic, o)
	if errors.Is(err, client.ErrEmpty) {
		return nil, nil
	}
	return m, err
}

// retry repeats a request until it succeeds or is rejected, or ctx is done. It repeats the
// command's first request only if the server is busy. Other failures suggest a wrong address.
func (s *subscription) retry(ctx context.Context, request func() error) error {
	for {
		err := request()
		neverReached := err != nil && !s.reached && !isBusy(err)
		interrupted := isTemporary(err) && ctx.Err() != nil
		if neverReached || interrupted {
			return err
		}

		s.reached = true
		if !isTemporary(err) {
			if s.down {
				s.app.note("reconnected")
			}
			s.down = false
			return err
		}

		if !s.down {
			s.app.note("%v; retrying until interrupted", err)
		}
		s.down = true
		sleep(ctx, reconnectEvery)
	}
}

// isTemporary reports whether a request may succeed later, for example after a restart.
func isTemporary(err error) bool {
	return errors.Is(err, client.ErrNoResponse) || errors.Is(err, client.ErrUnavailable) ||
		errors.Is(err, client.ErrServer) || errors.Is(err, client.ErrTooMany)
}

// isBusy reports whether a server, or a proxy on its behalf, has asked for a request to be retried.
func isBusy(err error) bool {
	e, ok := errors.AsType[*client.Error](err)
	return ok && (e.Status >= http.StatusInternalServerError || e.Status == http.StatusTooManyRequests)
}

// handle prints a message and acks it, even after an interrupt. If printing fails, it releases
// the message, which is not to blame.
func (s *subscription) handle(ctx context.Context, m *client.Message, isLast bool) error {
	err := s.app.printUntilInterrupt(ctx, m, s.raw)
	// Nothing follows the last message, so its reader may well wait for this process to exit.
	if err == nil && !isLast {
		err = s.awaitReader(ctx)
	}
	if err != nil {
		if failed := s.client.Release(context.Background(), s.topic, m.Handle); failed != nil {
			s.app.note("cannot release [p%d @%d]; it will be redelivered when its lease expires: %v",
				m.Partition, m.Offset, failed)
		}
		return err
	}
	if s.noAck {
		return nil
	}
	err = s.retry(ctx, func() error { return s.client.Ack(context.Background(), s.topic, m.Handle) })
	if errors.Is(err, client.ErrLeaseLost) {
		s.app.note("the lease on [p%d @%d] ended before the ack; the message may be redelivered",
			m.Partition, m.Offset)
		return nil
	}
	return err
}

// printGrace is how long an interrupted command waits for its output to accept a message.
const printGrace = time.Second

// printUntilInterrupt prints a message. If the output is blocked, as by a pager, an interrupt ends
// the wait.
func (a *app) printUntilInterrupt(ctx context.Context, m *client.Message, raw bool) error {
	printed := make(chan error, 1)
	go func() { printed <- a.printMessage(m, raw) }()
	select {
	case err := <-printed:
		return err
	case <-ctx.Done():
	}
	select {
	case err := <-printed:
		return err
	case <-time.After(printGrace):
		return errInterrupted
	}
}

// awaitReader waits until the output has been read, if it is a pipe. A pipe holds about a thousand
// short messages, which a reader such as head or less may never take.
func (s *subscription) awaitReader(ctx context.Context) error {
	const minPause, maxPause = 20 * time.Microsecond, 50 * time.Millisecond
	began := time.Now()
	for pause := minPause; ; pause = min(2*pause, maxPause) {
		if unread, err := hasUnread(s.app.rawOut); !unread || err != nil {
			return err
		}
		if ctx.Err() != nil && time.Since(began) >= printGrace {
			return errInterrupted
		}
		time.Sleep(pause)
	}
}

// printMessage prints a message in the format that the help of sub describes.
func (a *app) printMessage(m *client.Message, raw bool) error {
	if raw {
		_, err := a.rawOut.Write(append(m.Payload, '\n'))
		return err
	}
	at := m.Time.UTC().Format(time.RFC3339)
	return a.print("[p%d @%d] %s%s%s %s\n", m.Partition, m.Offset, keyText(m.Key), attributeText(m),
		at, m.Payload)
}

// attributeText formats what a tracked topic adds to a message, with a space after each word.
func attributeText(m *client.Message) string {
	var b strings.Builder
	add := func(name, value string) {
		fmt.Fprintf(&b, "%s=%s ", name, quoteIfNeeded(value))
	}
	if m.ID != "" {
		add("id", m.ID)
	}
	if m.DeliveryCount > 0 {
		add("delivery", strconv.Itoa(m.DeliveryCount))
	}
	for _, name := range slices.Sorted(maps.Keys(m.Headers)) {
		add("header."+name, m.Headers[name])
	}
	for _, a := range m.Attributes {
		add(quoteIfNeeded("attribute."+a.Name), string(a.Value))
	}
	if d := m.DeadLetter; d != nil {
		add("dead", fmt.Sprintf("%s:%s:%d", d.Topic, d.Reason, d.Failures))
		if d.Error != "" {
			add("error", d.Error)
		}
	}
	return b.String()
}

// quoteIfNeeded quotes a value unless it can be read back as one word.
func quoteIfNeeded(value string) string {
	quoted := strconv.Quote(value)
	hasEscapes := quoted != `"`+value+`"`
	if value == "" || hasEscapes || strings.Contains(value, " ") {
		return quoted
	}
	return value
}

// keyText formats a key, followed by a space. It uses hexadecimal if the key is not printable text.
func keyText(key []byte) string {
	switch {
	case len(key) == 0:
		return ""
	case utf8.Valid(key) && !bytes.ContainsFunc(key, isUnsafeRune):
		return fmt.Sprintf("key=%s ", key)
	default:
		return fmt.Sprintf("key=%s (binary) ", hex.EncodeToString(key))
	}
}

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"narad/client"
	"narad/server/declare/terms"
)

// maxPayload is the server's payload limit in bytes.
const maxPayload = 1 << 20

func (a *app) pubCommand() *cobra.Command {
	var key, file, id string
	var headers []string
	var delay time.Duration
	var partition int
	var count int64
	var rate float64
	cmd := &cobra.Command{
		Use:   "pub TOPIC [MESSAGE]",
		Short: "Produce a message, once or repeatedly",
		Long: `Produce a message. Its payload is the argument MESSAGE, the file given with -f, or standard
input, unchanged. As MESSAGE, @FILE names a file, and - means standard input; pipe in a payload that
is - or begins with @. A plain topic takes no --id, --header or --delay.`,
		Args: args(1, 2, "a topic and at most one message"),
		RunE: func(cmd *cobra.Command, words []string) error {
			switch {
			case len(words) == 2 && file != "":
				return usagef("use a message argument or --file, not both")
			case count < 1:
				return usagef("--count is %d, but must be at least 1", count)
			case rate < 0:
				return usagef("--rate is %v, but must not be negative", rate)
			case delay < 0:
				return usagef("--delay is %v, but must not be negative", delay)
			case id != "" && count > 1:
				return usagef("messages with the same --id are delivered once: omit --id or --count")
			}

			named, err := parseHeaders(headers)
			if err != nil {
				return err
			}
			c, err := a.client()
			if err != nil {
				return err
			}

			m := client.Outgoing{
				Topic:     words[0],
				Key:       []byte(key),
				Partition: given(cmd.Flags(), "partition", partition),
				ID:        id,
				Headers:   named,
				Delay:     delay,
			}
			if len(words) == 2 {
				m.Payload, err = a.payloadArgument(words[1])
			} else {
				m.Payload, err = a.readPayload(file)
			}
			if err != nil {
				return err
			}

			ctx, stop := untilInterrupt(cmd.Context())
			defer stop()
			return a.publish(ctx, c, m, count, rate)
		},
	}
	f := cmd.Flags()
	f.StringVarP(&key, "key", "k", "",
		"message key; messages with the same key go to the same partition")
	f.IntVar(&partition, "partition", 0, "partition (default: by key, or round-robin)")
	f.StringVarP(&file, "file", "f", "", "read the payload from this file; - for standard input")
	f.Int64Var(&count, "count", 1, "how many times to produce the message")
	f.Var((*rateValue)(&rate), "rate", "maximum messages per second, such as 10 or 600/m; 0 for unlimited")
	f.StringVar(&id, "id", "",
		"message ID; repeating the command with it adds no second message")
	f.StringArrayVar(&headers, "header", nil,
		"a header as `NAME=VALUE`; may be repeated")
	durationVar(f, &delay, "delay", 0, "postpone the first delivery by this long")
	return cmd
}

// rateValue is a number of messages per second. It may also be written like a topic's rate.
type rateValue float64

func (v *rateValue) Type() string { return "rate" }

func (v *rateValue) String() string { return fmt.Sprint(float64(*v)) }

func (v *rateValue) Set(text string) error {
	if n, err := strconv.ParseFloat(text, 64); err == nil && !math.IsNaN(n) {
		*v = rateValue(n)
		return nil
	}
	r, err := terms.ParseRate(text)
	if *v = 0; r.IsSet() {
		*v = rateValue(float64(r.N) / r.Per.Seconds())
	}
	return err
}

// parseHeaders parses the values of --header.
func parseHeaders(pairs []string) (map[string]string, error) {
	headers := map[string]string{}
	for _, pair := range pairs {
		name, value, ok := strings.Cut(pair, "=")
		if !ok || name == "" {
			return nil, usagef("--header is %q, but must be NAME=VALUE", pair)
		}
		name = strings.ToLower(name)
		if _, repeated := headers[name]; repeated {
			return nil, usagef("--header names %s twice", name)
		}
		headers[name] = value
	}
	return headers, nil
}

// publish produces a message count times, in batches if count is more than 1.
func (a *app) publish(
	ctx context.Context, c *client.Client, m client.Outgoing, count int64, rate float64,
) error {
	if count == 1 {
		if err := c.Produce(ctx, m); err != nil {
			return err
		}
		_, err := fmt.Fprintf(a.stderr, "accepted (%s)\n", english.Plural(len(m.Payload), "byte", ""))
		return err
	}

	accepted, err := a.publishMany(ctx, c, m, count, rate)
	fmt.Fprintf(a.stderr, "accepted %d messages (%s each)\n",
		accepted, english.Plural(len(m.Payload), "byte", ""))
	if err == nil && ctx.Err() != nil {
		return errInterrupted
	}
	return err
}

// publishMany has at most this many messages, and bytes of payload, in flight.
const publishCalls, publishBytes = 256, 4 << 20

// publishMany produces a message repeatedly until the first error. It returns the number of
// accepted messages.
func (a *app) publishMany(
	ctx context.Context, c *client.Client, m client.Outgoing, count int64, rate float64,
) (int64, error) {
	var mu sync.Mutex // guards accepted, failed and progress
	var accepted int64
	var failed error
	progress := newProgress(a.stderr)
	defer progress.clear()

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	done := func(err error) {
		mu.Lock()
		defer mu.Unlock()
		switch {
		case err == nil:
			accepted++
			progress.set(accepted, count)
		case failed == nil:
			failed = err
			stop()
		}
	}

	var calls errgroup.Group
	calls.SetLimit(min(max(publishBytes/max(len(m.Payload), 1), 1), publishCalls))
	pace := newPace(rate)
	for range count {
		if !pace.wait(ctx) {
			break
		}
		calls.Go(func() error {
			// Even after an interrupt, wait for the result, so that the count is true.
			done(c.Produce(context.WithoutCancel(ctx), m))
			return nil
		})
	}
	_ = calls.Wait() // done has recorded the first error
	return accepted, failed
}

// pace limits the message rate. After a stall it allows a burst until the average catches up.
type pace struct {
	every time.Duration
	next  time.Time
}

func newPace(rate float64) *pace {
	p := &pace{next: time.Now()}
	if rate > 0 {
		p.every = time.Duration(float64(time.Second) / rate)
	}
	return p
}

// wait blocks until the next message is due. It returns false if ctx is done first.
func (p *pace) wait(ctx context.Context) bool {
	if ctx.Err() != nil {
		return false
	}
	if p.every > 0 {
		timer := time.NewTimer(time.Until(p.next))
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-ctx.Done():
			return false
		}
		p.next = p.next.Add(p.every)
	}
	return true
}

// payloadArgument returns the payload that the argument MESSAGE stands for.
func (a *app) payloadArgument(message string) ([]byte, error) {
	file, isFile := strings.CutPrefix(message, "@")
	switch {
	case !isFile && message != "-":
		return []byte(message), nil
	case file == "":
		return nil, usagef("@ must be followed by the name of a file")
	}
	payload, err := a.readPayload(file)
	if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("%w; to send a payload that begins with @, pipe it in", err)
	}
	return payload, err
}

// readPayload returns the bytes of a file or standard input. It reads at most one byte past the
// payload limit, which is enough for the server to reject it.
func (a *app) readPayload(file string) ([]byte, error) {
	in := a.stdin
	if file != "" && file != "-" {
		f, err := os.Open(file)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		in = f
	}
	return io.ReadAll(io.LimitReader(in, maxPayload+1))
}

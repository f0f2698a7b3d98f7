package main

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"

	"github.com/spf13/cobra"

	worldenv "narad/env"
	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/inspect"
	"narad/internal/ledger"
	"narad/internal/metastore"
	"narad/internal/metastore/raft"
	"narad/internal/topicdir"
)

const repairLedgerLong = `Quarantine the damaged ledger of one partition of a tracked topic. Run it as the service user on
the node that owns the partition, with that node stopped. Its next start builds a new ledger.

No message is lost, and delays given at produce still hold. But every retained message after the
oldest open one is delivered again, even if it was acked, and failure counts and backoffs start
over. See docs/operations/recovery.md.`

// ledgerRepair is one run of repair-ledger.
type ledgerRepair struct {
	*app
	topic         string
	partition     int32
	dryRun, force bool
}

func (a *app) repairLedgerCommand() *cobra.Command {
	r := ledgerRepair{app: a}
	cmd := onVolume(&cobra.Command{
		Use:   "repair-ledger TOPIC PARTITION",
		Short: "Replace the damaged ledger of a stopped node's partition",
		Long:  repairLedgerLong,
	}, r.run)
	cmd.Args = args(2, 2, "a topic and a partition")
	cmd.PreRunE = func(_ *cobra.Command, words []string) error {
		partition, err := strconv.ParseUint(words[1], 10, 31)
		if err != nil {
			return usagef("the partition is %q, but must be a number", words[1])
		}
		if err := metastore.ValidateName(words[0]); err != nil {
			return usageError{err}
		}
		r.topic = words[0]
		r.partition = int32(partition)
		return nil
	}
	cmd.Flags().BoolVar(&r.dryRun, "dry-run", false, "only say what would be delivered again")
	cmd.Flags().BoolVarP(&r.force, "force", "f", false, "replace the ledger even if no damage is found")
	return cmd
}

// run quarantines the ledger, after saying what that will deliver again.
func (r *ledgerRepair) run(dataDir string) error {
	root, err := vfs.OS{}.OpenRoot(dataDir, false)
	if err != nil {
		return err
	}
	defer root.Close()
	path := fmt.Sprintf("topics/%s/p%05d", r.topic, r.partition)
	dir, err := root.OpenDir(path)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s has no %s: check the names, and run this on the node that owns the partition",
			dataDir, path)
	}
	if err != nil {
		return err
	}
	defer dir.Close()

	// A running node holds this lock. onVolume turns the error into advice.
	lock, err := root.Lock("lock")
	if err != nil {
		return err
	}
	defer lock.Close()
	id, err := vfs.ReadFile(root, "topics/"+r.topic+"/incarnation", 64)
	if err != nil {
		return err
	}

	if err := r.checkCopies(dataDir); err != nil {
		return err
	}
	if err := r.check(dir, base.Incarnation(id)); err != nil {
		return err
	}
	if err := r.printEffect(filepath.Join(dataDir, path)); err != nil || r.dryRun {
		return err
	}

	if err := ledger.Quarantine(dir); err != nil {
		return err
	}
	return r.print("The ledger is quarantined as %s/ledger*%s. Start the node now.\n", path,
		ledger.QuarantineSuffix)
}

// checkCopies refuses a replicated partition, whose node takes a missing ledger for damage.
func (r *ledgerRepair) checkCopies(dataDir string) error {
	topics, _, _, _ := raft.Read(dataDir) // the repair itself needs no metastore
	for _, t := range topics {
		if t.Name == r.topic && t.Replicated() {
			return errors.New("the topic is replicated, so nothing was changed: start the node, " +
				"which replaces a damaged ledger from another copy without undoing acks")
		}
	}
	return nil
}

// check returns nil if the ledger in dir should be replaced: it is damaged, or --force is set.
func (r *ledgerRepair) check(dir vfs.Dir, id base.Incarnation) error {
	report, err := ledger.Verify(dir, topicdir.Identity(id, r.partition))
	_, damaged := errors.AsType[*ledger.DamageError](err)
	switch {
	case damaged || (err != nil && r.force):
		return r.print("%v.\n", err)
	case err != nil:
		return fmt.Errorf("%w; use --force if the file will never be readable again", err)
	case !report.Found:
		return errors.New("the partition has no ledger: it has been repaired already, or the topic is not tracked")
	case !r.force && report.Torn > 0:
		return fmt.Errorf("the journal's last %d bytes are unusable, which the node drops and logs by itself; "+
			"nothing was changed, because replacing the ledger with --force undoes more acks",
			report.Torn)
	case !r.force:
		return errors.New("the ledger is intact, so nothing was changed; --force replaces it anyway, which undoes acks")
	}
	return nil
}

// printEffect says what the partition at path delivers without its ledger.
func (r *ledgerRepair) printEffect(path string) error {
	path, err := filepath.Abs(path)
	if err != nil {
		return err
	}
	report, err := inspect.Run(worldenv.OS(), path, inspect.Options{})
	if err != nil {
		return err
	}

	p := report.Root.Partition
	from, ahead := p.Oldest, 0
	if c := p.Consumer; c != nil { // nil if a file is unreadable
		from, ahead = max(from, c.Frontier+1), c.Ahead
	}
	if from >= p.HighWatermark {
		return r.print("All messages are settled, so none will be delivered again.\n")
	}
	return r.print("Up to %d messages, at offsets %d to %d, will be delivered, including those that were acked.\n"+
		"Their delays still hold. Their failure counts and backoffs start over.\n",
		p.HighWatermark-from-int64(ahead), from, p.HighWatermark-1)
}

// Package raft is the metastore for one node or several: a [narad/metastore.Replicated] on
// hashicorp/raft. It starts goroutines and uses the real clock, so the simulator never runs it.
//
// A server only needs [Open] and the data directory:
//
//	meta, err := Open(dataDir, Config{NodeID: "n1", Logger: logger})
//	…
//	queue, err := engine.Open(dataDir, engine.Options{Metastore: meta})
//	…
//	queue.Close()
//	meta.Close()
//
// A lone node is the only voter. It opens no port, and is the leader when Open returns. A node of a
// cluster gets authenticated streams from its caller, and Open needs no other node.
//
// # Reads and changes
//
// Reads use the replica of this node and never wait. Any node can make a change. It catches up,
// asks the leader for a turn, plans against its own replica, and sends the entry. If the leader is
// lost meanwhile, the node looks for the entry in its replica, or sends it to the next leader.
//
//	R1  A plan sees all changes that were committed before the call. For that the leader passes a
//	    barrier once in each term, and a majority of the voters confirms it for each call.
//	R2  An entry has the number of the state against which it was planned. It is refused if it
//	    is applied to another state. So concurrent changes, also of two leaders, never undo
//	    each other.
//	R3  A change that returns nil is on the disks of a majority. It is durable and visible in
//	    the replica of this node.
//	R4  An entry that this program does not know stops the store. Nothing behind it is applied,
//	    the node leaves Raft, changes return metastore.ErrFailed, and Config.OnStop is called.
//	    A program that knows the entry applies it after its start.
//	R5  One transaction stores an entry's index together with its effects. So fsm.db contains
//	    exactly the applied entries.
//	R6  A failed read or write of the disk does not end the process. Files that failed are not
//	    used again.
//
// # Voters
//
// Package sim/internal/modelcheck/voter shows the harm without each of the first five rules.
//
//	V1  Each volume is a server of its own. The leader removes the old server of a node, and adds
//	    the new one without a vote. The vote needs a member record and a replica that has caught
//	    up.
//	V2  Each stream names the server that it is meant for. So an empty volume never votes in the
//	    name of an earlier one.
//	V3  An older copy of a volume is a new server, too. Only the operator can know that for sure
//	    ([Restored]). As a safety net, a server stops if a peer has seen more of it than it has.
//	V4  Only the first initial member founds a cluster, after the others have reported that they
//	    are empty. Silence counts as data. All initial members vote from the first entry on.
//	V5  A new volume is ready when all living members know that it votes.
//	V6  Nodes of different clusters refuse each other's connections. [Recover] begins a cluster
//	    with a new name, which fences the volumes of the former one.
//	V7  A volume runs once. A second process is fenced if the first one responds or returns, and
//	    waits for the dead mark if the first one is silent.
//	V8  A volume is fenced once the member record of its node has moved on to another volume.
//	V9  A new volume replaces a member's volume only at the same address, or after the member is
//	    marked dead. One that has found its node name in use never joins.
//
// # If the disk fails
//
// Raft runs in lives. A life ends when the disk stalls, fails a write or returns a bad entry. The
// node then leaves Raft and closes its files. Changes return a [*BrokenError], and reads go on.
// After a second, then after longer pauses, the store reads all files and writes them again. The
// next life begins as after a restart of the process.
//
// Changes that were answered before are on the disk. A change that was in progress is applied or
// not; its answer was metastore.ErrUncertain.
//
// hashicorp/raft panics if it cannot write its term or read a committed entry. This package hides
// both failures from it: the goroutine that met the failure ends instead (logs.go). So Raft never
// acts on data that was not written.
//
// # Files
//
//	raft/raft.db     log, term and vote of Raft, in the buckets logs and conf like raft-boltdb
//	raft/fsm.db      the replica: the buckets of package metastore, and the bucket meta
//	raft/snapshots/  the last two snapshots, which are copies of fsm.db
//	raft/volume      in a cluster: the names of the node and of its volume, as JSON
//	raft/lock        locked by the process that has the store open
//
// The first two are bbolt files. Each value ends with 4 more bytes, the CRC-32C of bucket, key and
// value. The bucket checksums has one record, "all". It has the number of all other records and the
// sum of their checksums, 8 bytes each. So a damaged, old or missing record is noticed. All numbers
// are big-endian.
//
// The bucket meta has 5 keys with values of 8 bytes: format (2), index and term (of the last
// applied entry), sequence (the number of the state), and voters (number of servers in the newest
// configuration). Format 1 has no checksums and no voters. A start adds both to such files; an
// older program then refuses them.
//
// A start first reads both files without bbolt, because bbolt trusts the pages of a file. It checks
// all data. Then it writes both files again (fsm.db.new, raft.db.new), because after a failed sync
// the data may be in the page cache only. If the disk is full, it uses the files as they are.
//
// If one file is damaged and the others prove its content, the start rebuilds it. A copy stays
// beside it as *.damaged:
//
//	fsm.db     from the newest snapshot and the log behind it
//	raft.db    begins behind the replica, if this node is a lone one: the replica then has all
//	           changes that were answered
//	snapshots  from the replica, if this node is a lone one
//
// A log that ends before the replica counts as damaged. Open refuses all other damage. It also
// refuses files that do not belong together, such as a replica without Raft's files.
//
// The directory is created as raft.new, and renamed when it is complete. If the data directory has
// the two files of [narad/metastore.Local], their state becomes the first snapshot. Then their
// directory is renamed from metastore to metastore.imported, so that nobody uses it by mistake.
// Going back to it loses all later changes.
//
// Growing, restoring and recovering replace the whole directory. The new one is renamed to
// raft.next, the old one to raft.before, and the new one to raft. A start finishes these steps.
//
// # Files of this package
//
//	config.go, store.go     Config; Open, Close, and the way from one life to the next
//	life.go, health.go      one life, and the reason for its end
//	boot.go                 first start, import
//	survey.go, files.go     check of the existing files; opening them
//	pages.go, sealed.go     reading bbolt files; checksums
//	logs.go, disk.go        raft.db; fsm.db
//	fsm.go, snapshot.go     applying entries; taking a snapshot
//	snapshots.go            the directory of snapshots
//	change.go, reign.go     a change at any node; waiting for a leader
//	leader.go, calls.go     the leader's part; requests to it
//	join.go, servers.go     founding, joining and readiness; the leader's part
//	volume.go, renew.go     names of servers; growing, restoring, recovering
//	stream.go, contacts.go  connections to other servers; their progress
//	identity.go             peer identity and fencing
//	transport.go            the calls of the library
//	status.go, news.go      status; log lines
//	log.go                  log lines of the library
//	read.go                 functions for tools
package raft

// Package move carries a partition from one node to another. The planner of package cluster sets
// the target in the metastore, and the target drives the move:
//
//	source                           target                              metastore
//	notes the move ◄─── manifest ─── copies round after round, throttled
//	and serves     ◄─── chunks ───── verifies the copy
//	frozen, sealed ◄─── seal ─────── copies the rest, verifies, syncs
//	                                 proposes the flip ────────────────► new owner, epoch + 1
//	pN → pN.old                      pN.incoming → pN, serves
//	removes it     ──── holds? ────►
//
// The engines rename the directories when they follow the metastore (package topicdir).
//
// # Invariants
//
// The names in brackets are rules of the model in sim/internal/modelcheck/move. Its tests print the
// shortest story of what breaks without each rule, and the tests of this package play these
// stories.
//
//	M1  The last reading is made while the source takes neither commits nor acks. [FreezeFirst,
//	    StopAcks]
//	M2  Only a higher epoch lets a halted source serve again, because a flip may land at any later
//	    time. The source asks for that epoch by calling the move off. [OnlyEntriesThaw,
//	    EntryEndsFence]
//	M3  The source durably notes the move before its first answer. [NoteMove]
//	M4  Each request, copy and proposal belongs to one epoch. [RequestNamesEpoch, CopyOfThisMove,
//	    FlipNamesEpoch]
//	M5  A copy is durable before it is proposed. It then stays as it is until the epoch has ended.
//	    [SyncFirst, KeepCopy]
//	M6  After its first answer the source serves only within [Permit] of a moment at which a
//	    leader confirmed that it was not marked dead. A promotion needs [PromoteAfter] since the
//	    dead mark, on the clocks of both the target and the leader. So two nodes never serve at
//	    once. [Fence]
//	M7  Only a copy that has once reached the end of its source is promoted. It has no acks above
//	    its own end. The target never calls a move off. [WholeCopy, CutAcks, WaitForDead]
//	M8  A node with a leftover copy produces again the unacked records above the lowest end of all
//	    takeovers since. No new copy replaces a leftover. [ReplayTail, EndInEntry, AllEnds,
//	    TailFirst, HeirsProveNothing]
//	M9  A leftover goes only after that, and after the owner has reported that it has the
//	    partition, with the same last record. Otherwise, and after a takeover, it is kept for the
//	    operator. [AsideLast, AskBeforeDrop]
//	M10 Bytes of an interrupted copy are reused only if they have the digest of the source's bytes
//	    in the present epoch.
//
// # Files
//
//	mover.go      starts one task for each move from or to this node
//	source.go     the source: answers, the permit, calling off
//	target.go     the target: rounds, flip, promotion
//	incoming.go   the files of the target's copy
//	resume.go     reusing the bytes of an interrupted copy
//	throttle.go   the rate of copies
//	leftover.go   copies that no move needs any more
//	reproduce.go  producing their records again
package move

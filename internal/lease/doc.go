// Package lease gives each node a time-bounded right to act as primary: no
// lease, no primary. A node that is cut off, paused or asleep loses the right by
// its own clock, before anybody takes its partitions over.
//
// A lease lasts 0.4 s where answers come at once, so that a node that hangs is soon
// replaced, and up to 1.5 s where nodes are far, packets get lost or processors are busy
// (duration.go). The leader decides on the duration D, and tells it with every round.
// Config.Shortest allows less than 0.4 s: for such a D, read D/4 wherever this says 100 ms.
//
// The Raft leader grants. Every half of D it begins a round: it asks every active node,
// and each answers with its current Raft term and with a request for a lease. A node that
// has answered is granted one as soon as a quorum of the voters has answered the round under
// the leader's own term. The lease lasts for D from the beginning of the round. Its holder does
// not know when that was. It counts from the moment at which it sent the request, on a clock that
// goes on while the machine sleeps, and is told to count so much less as the request arrived after
// the beginning of the round, and 2 % of that. The leader counts D·1.01 + 100 ms from the
// beginning of the round. A new leader counts that from the
// beginning of its leadership, for every node and the longest D; or until all of a
// quorum of voters take the leases of earlier leaders for over, once that quorum has
// told it (record.go). It hears the nodes out for a second, but not the leader before it:
// a silence was the reason to replace that one.
//
// Why no two nodes hold a partition: let a lease be granted under term T for a
// round that began at s. A quorum confirmed T after s. Whoever leads a later term
// was elected by a quorum too; the voter in both confirmed T before it voted, so
// the later leadership began after s. It gives nobody else the partition, but on
// proof that the holder is gone, until D·1.01 + 100 ms after its beginning, for the longest D; by
// then the holder has counted D since s, even on a clock that is 1 % slow, while the leader's was 1 %
// fast. Nor before D·1.01 + 100 ms after the latest answer to an earlier leader that a
// quorum remembers: the voter in both quorums remembers one that is not before s, and
// was told D with it. So a longer D counts from the first round that a quorum has
// answered since it was told.
// The same leader counts from s as well. Once it has
// told that a lease has ended, it grants that node nothing more until the node
// has registered anew; and a lease is of use only to a holder whose own applied
// topology shows the registration that it was granted for. So a node that was
// failed over and has not heard of it never combines a fresh lease with an old
// map.
//
// explore_test.go walks through every order of events of a small cluster, over
// these very functions.
//
// A leader that was paused has heard nobody, which proves nothing about others:
// it hears them out before it says of any lease that it has ended. A stream that
// carries no answer for three quarters of D is replaced, and a node that is not asked for as
// long calls the leader itself (call.go): a firewall that rejects what comes to one of them
// costs no lease. A voter takes the leader for silent then, and one that a majority takes so
// is replaced.
//
// A ping now and then, and its answer, fill a packet: what a node stands for travels
// in full ones, and a path that loses these alone must not look alive. A leader that
// no quorum has confirmed for D says of nobody that a lease has ended, and hands the
// leadership over when that lasts.
//
// Where somebody has not answered after an eighth of D all are asked again: he may be far, so
// that rounds overlap, and who answers one confirms every earlier one as well; or a packet is lost, which
// the kernel sends again at once when another one follows it, and after 200 ms otherwise. So a holder is
// covered as long as two trips and the pause until the next round take less than D.
//
// Not promised: that a holder keeps its lease through the loss of the quorum, or
// through an election that takes longer than what is left of it.
package lease

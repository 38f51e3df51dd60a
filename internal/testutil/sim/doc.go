// Package sim runs whole clusters in a testing/synctest bubble over an in-memory network. The nodes
// use the real gossip, Raft, planner, hook and HTTP code. Time is virtual, so minutes pass in
// milliseconds. While a cluster runs, the simulator checks the invariants on every topology that a
// node applies.
//
// A history is one run of a cluster under a sequence of faults. The faults come from a script in
// testdata or from a random seed. A failing seeded history prints its seed and its event trace, and
// "make sim SEED=n" reruns it. The seed determines the schedule of faults.
// It does not determine goroutine order or the libraries' random timeouts, so a failure
// may take several runs to recur.
package sim

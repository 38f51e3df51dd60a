// Package replica keeps Go values that survive their nodes: a Table is a map that
// every node of a cluster reads and changes, linearizable per key, replicated, and
// moved and failed over by ClusterKit.
//
//	sessions := replica.New[Session](ck, "sessions", replica.Options{Expire: time.Hour}) // before ck.Start
//	err := sessions.Set(ctx, id, Session{User: "ann"})                                    // on any node
//	s, err := sessions.Get(ctx, id)
//
// A change is on the disks of all in-sync replicas before it is answered: a restart of
// all nodes, or a power cut, loses nothing. With clusterkit's Options.Volatile it is in
// their memory, which is faster: a node that restarts copies from the others, and what
// all replicas of a partition lose at once is lost (ClusterKit.OnDataLoss tells of it).
// With MinCopies changes are refused while fewer copies are in-sync than that.
//
// On disk a node has a log of 128 MiB, which all tables share, and a file for each
// partition, in the folder "replica" of its DataDir. When the disk is full changes are
// refused, but for those that remove keys. A disk on which nothing can be stored ends
// the node (ClusterKit.Err), and others take over. What it has lost or changed is never
// taken for the whole: the other copies are, and calls to a partition that has no other
// say so.
//
// A change that ends the process while it is applied, by a fatal error of Go's runtime or
// for want of memory, does so to two processes, and to no third one if these are started again
// within five seconds. Its partition is out of service from then on (ErrFatal, which says what
// an operator can do), and all others go on.
// With Volatile each process takes its copy with it: the data is left if there are three.
//
// For a state in a storage engine of your own there is the Log below: all replicas of a
// partition apply the same commands to their Machines, in the same order. Package
// replicatest tests machines, and functions. With LogOptions.Lag a command is answered when its primary
// alone has it, and what others lack when that dies is lost.
//
// In a rolling upgrade the types of values, arguments and answers may gain fields and lose
// some. A program keeps the fields that it does not know while it changes a value by Update or a
// Method, those of a list's elements where these stay what or where they were. Set replaces all
// of a value, and removes it with all that others have in it. A field that is renamed is a new
// one, unless a tag (cbor or json) keeps its name, and one that changes its type is ErrOtherType.
//
// How a change travels: the function of an Update runs where it is called, on a copy.
// What it made of the value goes to the primary of the key's partition, which refuses
// it if the key has changed meanwhile, numbers it, and answers when every in-sync
// replica has it. So functions need not be deterministic, and replicas cannot drift
// apart.
//
// A Method runs at the primary instead: for keys that many change at once. A value has a
// mebibyte at most, but for what is in a Map: of that only the elements that are touched are
// read and replicated.
//
// Programs outside the cluster declare the same tables by Dial, and logs by DialLog, over the
// nodes' HTTP address, and have the same methods. Who may is said at ClusterKit.ListenClients.
//
// "clusterkit backup" has all tables, each key as it was at some moment meanwhile.
// "clusterkit restore" puts them into another cluster, of any size. Do that before anybody
// uses it.
//
// Below: internal/host (a node's partitions), internal/replog (their logs, a pure core
// with an explorer), internal/once (repeats), internal/nodelog and internal/checkpoint
// (what is on disk), internal/mesh (how nodes talk), internal/wire (how programs outside
// the cluster ask them).
package replica

package clustertest

import (
	"fmt"
	"sync"
	"time"
)

// The event of this file tests what a database server still does after the backend's call has failed.

const (
	// maxDatabaseRequests is more than one write usually takes, even with a new connection and a transaction.
	maxDatabaseRequests = 20
	// delayRounds makes up for the requests of other calls, such as Bookmark, which can take the turn of the commit.
	delayRounds = 2
	// maxRequestDelay ends a delay early, because the newer write may wait for the locks of the late one.
	maxRequestDelay = 2 * time.Second
)

// delayDatabaseRequests delays each request of a write in turn, because it cannot tell which one commits. It needs
// package store, which promises that a failed write takes no effect after a later one.
func (c *checker[A]) delayDatabaseRequests() {
	if !c.hasBackend || !c.cluster.process(pick(c.nodes())).network.database.hasConnections() {
		return
	}
	for range delayRounds {
		for n := 1; n <= maxDatabaseRequests && c.ctx.Err() == nil && c.delayDatabaseRequest(n); n++ {
			c.settle()
		}
	}
}

// delayDatabaseRequest lets a newer write overtake the nth request of a write. It returns false if there were fewer.
func (c *checker[A]) delayDatabaseRequest(n int) (wasDelayed bool) {
	partition := pick(c.used)
	key := c.newKey(partition)
	c.insist(c.writeOf(key))
	late := c.writeOf(key)
	late.node = c.primaryOf(key)
	proxy := &c.cluster.process(late.node).network.database

	c.step("a connection from %s to its database breaks, and request %d is delayed", nodeID(late.node), n)
	proxy.holdRequest(n)
	var newer *operation
	var client sync.WaitGroup
	done := make(chan struct{})
	client.Go(func() {
		defer close(done)
		c.do(late)
		if wasDelayed = proxy.stopHolding(); wasDelayed {
			newer = c.insist(c.writeOf(key))
		}
	})
	c.deliverAfter(done, proxy)
	client.Wait()
	if newer == nil {
		return wasDelayed
	}

	c.settle()
	c.rotatePrimary(partition, func() {
		if read := c.insist(readOf(key)); read != nil && read.value == late.value {
			c.fail(fmt.Sprintf("a read of %q returned %q from a failed write, but the later write of %q was "+
				"acknowledged", key, read.value, newer.value), read, advise(backendLate))
		}
	})
	return true
}

// deliverAfter delivers the delayed request when done is closed, or earlier if that takes too long.
func (c *checker[A]) deliverAfter(done <-chan struct{}, proxy *databaseProxy) {
	for isDone := false; !isDone; {
		select {
		case <-done:
			isDone = true
		case <-time.After(maxRequestDelay):
		}
		if proxy.deliver() {
			c.step("the database has run the delayed request")
		}
	}
}

package simnet

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

const (
	// listenBacklog is the maximum number of connections that wait for Accept.
	listenBacklog = 128
	// dialTimeout is how long a dial waits for a response, like the kernel's connect timeout.
	dialTimeout = 20 * time.Second
	// blockedRetryInterval is how often a stream retries delivery over a blocked path.
	blockedRetryInterval = 50 * time.Millisecond
	// initialRTO is the first retransmission timeout for stream data, and initialSynRTO is the first
	// for a dial. Both double after each loss, as in Linux.
	initialRTO         = 200 * time.Millisecond
	initialSynRTO      = time.Second
	maxRetransmissions = 15
	// On a healthy network, the one-way delay is defaultDelay plus a random duration of at most defaultJitter.
	defaultDelay  = 200 * time.Microsecond
	defaultJitter = 200 * time.Microsecond
	// ephemeralPortBase is the port above which a host allocates ephemeral ports.
	ephemeralPortBase = 40000
	// dialPackets is the number of packets that a dial needs: SYN and SYN-ACK.
	dialPackets = 2
)

// Network connects hosts. Its methods may be called concurrently.
type Network struct {
	mu          sync.Mutex
	rng         *rand.Rand
	hosts       map[string]*Host
	cut         map[[2]string]bool // blocked paths, as {from, to}
	reject      map[string]bool    // hosts whose listeners are behind a rejecting firewall
	delay       time.Duration
	jitter      time.Duration
	loss        float64
	rates       map[string]int       // bandwidth by host, in bytes per second in each direction
	bytesSentTo map[string]int       // stream bytes sent, by destination host
	busyUntil   map[string]time.Time // end of the last queued transmission, by host and direction
	mtu         map[string]int       // size of the largest write that gets through, by host
	// sendDelays is added to the delay of all that a host sends.
	sendDelays map[string]time.Duration
	links      map[[2]string]Link // by {from, to}
}

// New returns a network whose jitter and packet loss are derived from the seed. The one-way delay is
// initially 0.2 to 0.4 ms.
func New(seed uint64) *Network {
	return &Network{
		rng:   rand.New(rand.NewPCG(seed, 0)), //#nosec G404 -- the seed must reproduce the network's behavior
		hosts: make(map[string]*Host), cut: make(map[[2]string]bool),
		rates: make(map[string]int), bytesSentTo: make(map[string]int), busyUntil: make(map[string]time.Time),
		mtu: make(map[string]int), sendDelays: make(map[string]time.Duration),
		links: make(map[[2]string]Link), delay: defaultDelay, jitter: defaultJitter,
	}
}

// Host returns the host with the given IP address. The first call for an address creates the host.
func (n *Network) Host(ip string) *Host {
	n.mu.Lock()
	defer n.mu.Unlock()
	h, ok := n.hosts[ip]
	if !ok {
		h = &Host{
			network: n, ip: ip, lastEphemeralPort: ephemeralPortBase,
			listeners: make(map[int]*listener), packetConns: make(map[int]*packetConn), conns: make(map[*conn]struct{}),
		}
		n.hosts[ip] = h
	}
	return h
}

// Cut blocks traffic from one host to another, in that direction only, until Heal.
func (n *Network) Cut(from, to string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cut[[2]string{from, to}] = true
}

// Isolate partitions a host from all other existing hosts, in both directions, until Heal.
func (n *Network) Isolate(ip string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for other := range n.hosts {
		if other != ip {
			n.cut[[2]string{ip, other}] = true
			n.cut[[2]string{other, ip}] = true
		}
	}
}

// Reject puts the listeners of the given hosts behind a rejecting firewall, until Heal. Dials to these
// hosts are refused. A dialer that sends on an established stream gets a reset. The hosts themselves
// notice neither. Each call replaces the previous list of hosts.
func (n *Network) Reject(ips ...string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.reject = make(map[string]bool)
	for _, ip := range ips {
		n.reject[ip] = true
	}
}

func (n *Network) rejects(dialer, listener string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.reject[listener] || n.links[[2]string{dialer, listener}].Rejects
}

// SentTo returns the total number of stream bytes that were sent to a host.
func (n *Network) SentTo(ip string) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.bytesSentTo[ip]
}

func (n *Network) countSent(to string, bytes int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.bytesSentTo[to] += bytes
}

// SetRate limits a host's stream bandwidth in each direction, until Heal.
func (n *Network) SetRate(ip string, bytesPerSecond int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.rates[ip] = bytesPerSecond
}

// SetMTU simulates a path MTU black hole, until Heal. The network drops every packet or stream write
// to or from the host that is larger than the given number of bytes. A stream keeps retransmitting the
// dropped write, which blocks all later data.
func (n *Network) SetMTU(ip string, bytes int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mtu[ip] = bytes
}

// fitsMTU reports whether a write of the given size is within the MTU of both hosts.
func (n *Network) fitsMTU(from, to string, bytes int) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, ip := range []string{from, to} {
		if mtu, ok := n.mtu[ip]; ok && bytes > mtu {
			return false
		}
	}
	return true
}

// reserveBandwidth queues a transmission on the rate-limited links of both hosts. It returns the time
// until the transmission completes, including the wait for earlier transmissions.
func (n *Network) reserveBandwidth(from, to string, bytes int) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	now := time.Now()
	finish := now
	// The busyUntil key is "ip>" for a host's outgoing link, and ">ip" for its incoming link.
	for _, link := range []struct{ ip, key string }{{from, from + ">"}, {to, ">" + to}} {
		if rate := n.rates[link.ip]; rate > 0 {
			if busy := n.busyUntil[link.key]; busy.After(finish) {
				finish = busy
			}
			finish = finish.Add(time.Duration(bytes) * time.Second / time.Duration(rate))
			n.busyUntil[link.key] = finish
		}
	}
	return finish.Sub(now)
}

// Heal removes all network partitions, firewalls, rate limits and MTU limits. It also restores the
// default delay and stops packet loss.
func (n *Network) Heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.cut)
	clear(n.reject)
	clear(n.rates)
	clear(n.mtu)
	clear(n.sendDelays)
	clear(n.links)
	n.loss = 0
	n.delay = defaultDelay
	n.jitter = defaultJitter
}

// SetLoss drops the given fraction of packets, from 0 to 1. Streams and dials retransmit, so they see
// the loss as delay.
func (n *Network) SetLoss(fraction float64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.loss = fraction
}

// SetDelay sets the one-way delay to minDelay plus a random duration of at most jitter.
func (n *Network) SetDelay(minDelay, jitter time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.delay, n.jitter = minDelay, jitter
}

// SetSendDelay adds a delay to all that a host sends, until Heal.
func (n *Network) SetSendDelay(ip string, delay time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.sendDelays[ip] = delay
}

// latency returns a random one-way delay. The caller holds mu.
func (n *Network) latency() time.Duration {
	return n.delay + time.Duration(n.rng.Int64N(int64(n.jitter)+1))
}

// samplePath returns a random one-way delay, and reports whether the path is open.
func (n *Network) samplePath(from, to string) (time.Duration, bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.latency() + n.sendDelays[from], !n.cut[[2]string{from, to}]
}

// retransmissionDelay returns the delay that packet loss adds to an exchange of the given number of
// packets. If any packet is lost, the exchange is repeated after rto, with exponential backoff.
func (n *Network) retransmissionDelay(packets int, rto time.Duration) (delay time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delivered := false
	for tries := 0; !delivered && tries <= maxRetransmissions; tries++ {
		delivered = true
		for range packets {
			delivered = delivered && (n.loss == 0 || n.rng.Float64() >= n.loss)
		}
		if !delivered {
			delay += rto
			rto *= 2
		}
	}
	return delay
}

// Send models one message without a connection. It returns the message's delay, and false if the path
// is cut. It ignores packet loss and does not block.
func (n *Network) Send(from, to string) (time.Duration, bool) { return n.samplePath(from, to) }

// Host is one simulated machine. It implements clusterkit.Network.
type Host struct {
	network *Network
	ip      string

	// The fields below are guarded by network.mu.
	lastEphemeralPort int // the last ephemeral port
	listeners         map[int]*listener
	packetConns       map[int]*packetConn
	conns             map[*conn]struct{}
}

// Crash simulates kill -9 of every process on the host: it closes all streams and ports. The host can
// open new ones immediately, which simulates a restart.
func (h *Host) Crash() {
	n := h.network
	n.mu.Lock()
	var closing []interface{ abort() }
	for _, l := range h.listeners {
		closing = append(closing, l)
	}
	for _, p := range h.packetConns {
		closing = append(closing, p)
	}
	for c := range h.conns {
		closing = append(closing, c)
	}
	clear(h.listeners)
	clear(h.packetConns)
	clear(h.conns)
	n.mu.Unlock()
	for _, c := range closing {
		c.abort()
	}
}

// bind returns the port of addr, or a free one for port 0. The caller holds h.network.mu.
func (h *Host) bind(addr string, taken func(int) bool) (int, error) {
	_, portText, err := net.SplitHostPort(addr)
	if err != nil {
		return 0, err
	}
	port, err := strconv.Atoi(portText)
	if err != nil {
		return 0, err
	}
	if port == 0 {
		for h.lastEphemeralPort++; taken(h.lastEphemeralPort); h.lastEphemeralPort++ {
		}
		return h.lastEphemeralPort, nil
	}
	if taken(port) {
		return 0, &net.OpError{Op: "listen", Net: "sim", Err: os.NewSyscallError("bind", netutil.ErrAddrInUse)}
	}
	return port, nil
}

// Listen opens a stream listener.
func (h *Host) Listen(addr string) (net.Listener, error) {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()
	port, err := h.bind(addr, func(p int) bool { return h.listeners[p] != nil })
	if err != nil {
		return nil, err
	}
	l := &listener{host: h, port: port, queue: make(chan *conn, listenBacklog), done: make(chan struct{})}
	h.listeners[port] = l
	return l, nil
}

// DialContext opens a stream.
func (h *Host) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	fail := func(err error) (net.Conn, error) { return nil, &net.OpError{Op: "dial", Net: "sim", Err: err} }
	ip, portText, err := net.SplitHostPort(addr)
	if err != nil {
		return fail(err)
	}
	port, err := strconv.Atoi(portText)
	if err != nil {
		return fail(err)
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	forwardDelay, forwardOpen := h.network.samplePath(h.ip, ip)
	reverseDelay, reverseOpen := h.network.samplePath(ip, h.ip)
	if !forwardOpen || !reverseOpen {
		<-ctx.Done()
		return fail(timeoutError{ctx.Err()})
	}
	t := time.NewTimer(forwardDelay + reverseDelay + h.network.retransmissionDelay(dialPackets, initialSynRTO))
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
		return fail(timeoutError{ctx.Err()})
	}
	n := h.network
	n.mu.Lock()
	defer n.mu.Unlock()
	target := n.hosts[ip]
	if target == nil || target.listeners[port] == nil || n.reject[ip] || n.links[[2]string{h.ip, ip}].Rejects {
		return fail(os.NewSyscallError("connect", netutil.ErrRefused))
	}
	h.lastEphemeralPort++
	local := &net.TCPAddr{IP: net.ParseIP(h.ip), Port: h.lastEphemeralPort}
	remote := &net.TCPAddr{IP: net.ParseIP(ip), Port: port}
	dialerEnd, listenerEnd := newConnPair(n, h, target, local, remote)
	select {
	case target.listeners[port].queue <- listenerEnd:
	default:
		return fail(os.NewSyscallError("connect", netutil.ErrRefused))
	}
	h.conns[dialerEnd], target.conns[listenerEnd] = struct{}{}, struct{}{}
	return dialerEnd, nil
}

// timeoutError wraps a context error as a net.Error, like a connect timeout.
type timeoutError struct{ err error }

func (e timeoutError) Error() string { return fmt.Sprintf("i/o timeout: %v", e.err) }
func (e timeoutError) Timeout() bool { return errors.Is(e.err, context.DeadlineExceeded) }

// Temporary implements net.Error.
func (e timeoutError) Temporary() bool { return true }
func (e timeoutError) Unwrap() error   { return e.err }

// listener implements net.Listener.
type listener struct {
	host  *Host
	port  int
	queue chan *conn
	done  chan struct{}
	once  sync.Once
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case <-l.done:
		return nil, &net.OpError{Op: "accept", Net: "sim", Err: net.ErrClosed}
	case c := <-l.queue:
		return c, nil
	}
}

func (l *listener) Close() error {
	l.host.network.mu.Lock()
	if l.host.listeners[l.port] == l {
		delete(l.host.listeners, l.port)
	}
	l.host.network.mu.Unlock()
	l.abort()
	return nil
}

// abort closes the listener and the connections that wait for Accept.
func (l *listener) abort() {
	l.once.Do(func() { close(l.done) })
	for {
		select {
		case c := <-l.queue:
			c.abort()
		default:
			return
		}
	}
}

func (l *listener) Addr() net.Addr {
	return &net.TCPAddr{IP: net.ParseIP(l.host.ip), Port: l.port}
}

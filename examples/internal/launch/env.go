package launch

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

// Env is what the environment variables say.
type Env struct {
	// Options are ClusterKit's.
	Options clusterkit.Options
	// KVAddr is where the store listens, for clients and for other nodes.
	// Default: the host of HTTP_ADDR, and its port plus 2000. Without certificates it is
	// on loopback, unless INSECURE is set.
	KVAddr string
	// KVAdvertise is where others reach it: KV_ADVERTISE, or else what KVAddr says,
	// at the host of RAFT_ADDR when that names none.
	KVAdvertise string
	// Level is the least level that is logged.
	Level slog.Level
	// Get returns any variable, "" when it is not set: an example may have some of its own.
	Get func(name string) string
}

// ReadEnv reads the environment. The error names every variable that is wrong.
func ReadEnv(lookup func(string) (string, bool)) (Env, error) {
	var errs []error
	get := func(name string) string { v, _ := lookup(name); return v }
	secret := func(name string) string { v, err := readSecret(get, name); errs = append(errs, err); return v }
	number := func(name string) int {
		v := get(name)
		if v == "" {
			return 0
		}
		n, err := strconv.Atoi(v)
		if err != nil || n < 1 {
			errs = append(errs, fmt.Errorf("%s %q: use a whole number above 0", name, v))
		}
		return n
	}
	truth := func(name string) bool {
		v := get(name)
		if v == "" {
			return false
		}
		b, err := strconv.ParseBool(v)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s %q: use true or false", name, v))
		}
		return b
	}
	var err error
	e := Env{KVAddr: get("KV_ADDR"), Get: get, Options: clusterkit.Options{
		NodeID: get("NODE_ID"), NodeName: get("NODE_NAME"), HTTPAddr: get("HTTP_ADDR"), RaftAddr: get("RAFT_ADDR"),
		GossipAddr: get("GOSSIP_ADDR"), JoinAddr: get("JOIN_ADDR"), DataDir: get("DATA_DIR"), Zone: get("ZONE"),
		Weight: number("WEIGHT"), Hash: get("HASH"), AuthToken: secret("AUTH_TOKEN"),
		OnQuorumLoss: clusterkit.QuorumLoss(get("ON_QUORUM_LOSS")),
		Config: &clusterkit.Config{
			PartitionCount: number("PARTITION_COUNT"), ReplicationFactor: number("REPLICATION_FACTOR"),
		},
	}}
	for _, name := range []string{"NODE_ID", "HTTP_ADDR"} {
		if get(name) == "" {
			errs = append(errs, fmt.Errorf("%s is required", name))
		}
	}
	errs = append(errs, e.setKV()...)
	e.Options.DataDir = cmp.Or(e.Options.DataDir, filepath.Join("clusterkit-data", e.Options.NodeID))
	if v := get("INITIAL_MEMBERS"); v != "" {
		e.Options.InitialMembers = strings.Split(v, ",")
	}
	if e.Options.Withdraw, err = time.ParseDuration(cmp.Or(get("WITHDRAW"), "4s")); err != nil {
		errs = append(errs, fmt.Errorf("WITHDRAW %q: use a duration such as 4s, or 0s", get("WITHDRAW")))
	}
	if v := get("HTTP_NAMES"); v != "" {
		e.Options.HTTPNames = strings.Split(v, ",")
	}
	e.Options.Bootstrap = truth("BOOTSTRAP")
	e.Options.Insecure = truth("INSECURE")
	e.Options.AuthReads = truth("AUTH_READS")
	e.Options.Profiling = truth("PROFILING")
	e.Options.TLS = tlsFiles(get)
	if e.Options.GossipKeys, err = gossipKeys(secret("GOSSIP_KEYS")); err != nil {
		errs = append(errs, err)
	}
	if v := get("LOG_LEVEL"); v != "" {
		if err := e.Level.UnmarshalText([]byte(v)); err != nil {
			errs = append(errs, fmt.Errorf("LOG_LEVEL %q: use debug, info, warn or error", v))
		}
	}
	if e.Options.TLS == nil && !e.Options.Insecure {
		errs = append(errs, e.stayHere())
	}
	return e, errors.Join(errs...)
}

// stayHere has a node without certificates listen on loopback, where its addresses name
// no host, and says what is wrong with a store that other machines reach, or nil.
func (e *Env) stayHere() error {
	for _, addr := range []*string{&e.Options.HTTPAddr, &e.KVAddr} {
		if host, port, err := net.SplitHostPort(*addr); err == nil && host == "" {
			*addr = net.JoinHostPort("127.0.0.1", port)
		}
	}
	host, _, err := net.SplitHostPort(e.KVAddr)
	if ip := net.ParseIP(host); err != nil || host == "localhost" || ip != nil && ip.IsLoopback() {
		return nil // what is wrong was said already
	}
	return fmt.Errorf("KV_ADDR %s: whoever reaches it reads and writes every key: "+
		"use 127.0.0.1, or set TLS_CA, TLS_CERT and TLS_KEY, or INSECURE=true on a network that you trust", e.KVAddr)
}

// readSecret reads a variable, or the file that NAME_FILE names: others see a process's
// environment more easily than a file.
func readSecret(get func(string) string, name string) (string, error) {
	path := get(name + "_FILE")
	if path == "" {
		return get(name), nil
	}
	if get(name) != "" {
		return "", fmt.Errorf("%s and %s_FILE are both set: use one", name, name)
	}
	b, err := os.ReadFile(path) //#nosec G304 -- whoever runs the node says which file
	if err != nil {
		return "", fmt.Errorf("%s_FILE: %w", name, err)
	}
	secret := strings.TrimSpace(string(b))
	if secret == "" {
		return "", fmt.Errorf("%s_FILE: %s is empty", name, path)
	}
	return secret, nil
}

// tlsFiles returns what TLS_CA, TLS_CERT and TLS_KEY say, nil when none is set.
func tlsFiles(get func(string) string) *clusterkit.TLS {
	if get("TLS_CA") == "" && get("TLS_CERT") == "" && get("TLS_KEY") == "" {
		return nil
	}
	return &clusterkit.TLS{
		CA: get("TLS_CA"), Cert: get("TLS_CERT"), Key: get("TLS_KEY"), Domain: get("TLS_DOMAIN"),
		HTTP: clusterkit.HTTPSecurity(get("TLS_HTTP")),
	}
}

// gossipKeys decodes keys in base64, separated by commas. The error repeats none.
func gossipKeys(text string) (keys [][]byte, err error) {
	if text == "" {
		return nil, nil
	}
	for i, word := range strings.Split(text, ",") {
		key, err := base64.StdEncoding.DecodeString(strings.TrimSpace(word))
		if err != nil {
			return nil, fmt.Errorf("GOSSIP_KEYS: key %d: use base64 of 16, 24 or 32 random bytes, "+
				"the first key encrypts", i+1)
		}
		keys = append(keys, key)
	}
	return keys, nil
}

// setKV fills in the store's addresses, and returns what is wrong with them.
func (e *Env) setKV() (errs []error) {
	if e.KVAddr == "" {
		e.KVAddr = defaultKV(e.Options.HTTPAddr)
	}
	if e.KVAddr != "" {
		if err := validAddr(e.KVAddr); err != nil {
			errs = append(errs, fmt.Errorf("KV_ADDR %q: %w", e.KVAddr, err))
		}
	}
	if e.KVAdvertise = e.Get("KV_ADVERTISE"); e.KVAdvertise == "" {
		e.KVAdvertise = Advertise(e.KVAddr)
		// Where others reach the node they reach its store.
		host, port, _ := net.SplitHostPort(e.KVAdvertise)
		if raft, _, err := net.SplitHostPort(e.Options.RaftAddr); err == nil && host == "127.0.0.1" &&
			e.KVAdvertise != e.KVAddr {
			e.KVAdvertise = net.JoinHostPort(raft, port)
		}
	} else if err := validAddr(e.KVAdvertise); err != nil {
		errs = append(errs, fmt.Errorf("KV_ADVERTISE %q: %w", e.KVAdvertise, err))
	}
	return errs
}

// kvOffset is how far above the HTTP port the store's is by default: 10080 for 8080.
const kvOffset = 2000

// defaultKV returns the address of the store beside an HTTP address, "" when
// there is none: what is wrong with that is said elsewhere.
func defaultKV(httpAddr string) string {
	host, text, err := net.SplitHostPort(httpAddr)
	port, notNumber := strconv.Atoi(text)
	if err != nil || notNumber != nil || port < 1 {
		return ""
	}
	return net.JoinHostPort(host, strconv.Itoa(port+kvOffset))
}

func validAddr(addr string) error {
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		return errors.New("use host:port or :port, for example :8180")
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return fmt.Errorf("port %q: use a number from 1 to 65535, since other nodes must know it", port)
	}
	return nil
}

// Advertise returns the address at which other nodes reach a listening
// address. One that names no host is taken to be for this machine only.
func Advertise(addr string) string {
	host, port, err := net.SplitHostPort(addr)
	if ip := net.ParseIP(host); err != nil || host != "" && (ip == nil || !ip.IsUnspecified()) {
		return addr
	}
	return net.JoinHostPort("127.0.0.1", port)
}

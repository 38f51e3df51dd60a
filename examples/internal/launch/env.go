package launch

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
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

// Env is a node's configuration, read from environment variables.
type Env struct {
	// Options configures ClusterKit.
	Options clusterkit.Options
	// KVAddr is the address that the store's HTTP API listens on. It defaults to the host of
	// HTTP_BIND_ADDR or HTTP_ADDR, and its port plus 2000. Without certificates it must be a loopback
	// address, unless INSECURE is set.
	KVAddr string
	// KVAdvertise is the address at which clients reach the store: KV_ADVERTISE, or KVAddr by
	// default. If KVAddr is a wildcard address, the host comes from RAFT_ADDR.
	KVAdvertise string
	// CacheBytes is the size of the cache of the tableserver store, or 0 for the default.
	CacheBytes int64
	// Level is the minimum log level.
	Level slog.Level
}

// ReadEnv reads the configuration through lookup. The error names every invalid variable.
func ReadEnv(lookup func(string) (string, bool)) (Env, error) {
	r := &envReader{lookup: lookup}
	e := Env{Options: r.options(), KVAddr: r.get("KV_ADDR"), CacheBytes: int64(r.number("CACHE_BYTES"))}
	e.KVAdvertise = r.get("KV_ADVERTISE")
	r.report(e.resolveKVAddrs()...)
	if v := r.get("LOG_LEVEL"); v != "" {
		if err := e.Level.UnmarshalText([]byte(v)); err != nil {
			r.report(fmt.Errorf("LOG_LEVEL %q: use debug, info, warn or error", v))
		}
	}
	if e.Options.Security.TLS == nil && !e.Options.Security.Insecure {
		r.report(e.restrictToLoopback())
	}
	return e, errors.Join(r.errs...)
}

// timeAfterWithdraw is the time for the last requests of a stop. With the default WITHDRAW, a stop takes at most 25 s.
const timeAfterWithdraw = 21 * time.Second

// envReader parses environment variables and collects their errors.
type envReader struct {
	lookup func(string) (string, bool)
	errs   []error // may contain nil
}

func (r *envReader) options() clusterkit.Options {
	withdraw := r.duration("WITHDRAW", "4s")
	nodeID := r.required("NODE_ID")
	return clusterkit.Options{
		NodeID:          nodeID,
		NodeName:        r.get("NODE_NAME"),
		HTTPAddr:        r.required("HTTP_ADDR"),
		RaftAddr:        r.get("RAFT_ADDR"),
		GossipAddr:      r.get("GOSSIP_ADDR"),
		JoinAddr:        r.get("JOIN_ADDR"),
		InitialMembers:  r.list("INITIAL_MEMBERS"),
		Bootstrap:       r.boolean("BOOTSTRAP"),
		BootstrapExpect: r.number("BOOTSTRAP_EXPECT"),
		DataDir:         cmp.Or(r.get("DATA_DIR"), filepath.Join("clusterkit-data", nodeID)),
		Zone:            r.get("ZONE"),
		Weight:          r.number("WEIGHT"),
		ForwardOnly:     r.boolean("FORWARD_ONLY"),
		NonVoter:        r.boolean("NON_VOTER"),
		Withdraw:        withdraw,
		ShutdownTimeout: withdraw + timeAfterWithdraw,
		Security:        r.security(),
		Config: &clusterkit.Config{
			PartitionCount:    r.number("PARTITION_COUNT"),
			ReplicationFactor: r.number("REPLICATION_FACTOR"),
			Hash:              r.get("HASH"),
		},
		Bind: clusterkit.Bind{
			HTTPAddr:   r.get("HTTP_BIND_ADDR"),
			RaftAddr:   r.get("RAFT_BIND_ADDR"),
			GossipAddr: r.get("GOSSIP_BIND_ADDR"),
		},
		Failover: clusterkit.Failover{
			MinLease:     r.duration("MIN_LEASE", "0s"),
			OnQuorumLoss: clusterkit.QuorumLoss(r.get("ON_QUORUM_LOSS")),
		},
	}
}

func (r *envReader) security() clusterkit.Security {
	gossipKeys, err := parseGossipKeys(r.secret("GOSSIP_KEYS"))
	r.report(err)
	var roles []clusterkit.ClientRole
	if err := parseJSON(r.secret("ROLES"), &roles); err != nil {
		r.report(fmt.Errorf("ROLES: %w: use a JSON array of roles, as in docs/security.md", err))
	}
	return clusterkit.Security{
		AuthToken:         r.secret("AUTH_TOKEN"),
		HTTPNames:         r.list("HTTP_NAMES"),
		AllowedCIDRs:      r.list("ALLOWED_CIDRS"),
		ForwardServices:   r.list("FORWARD_SERVICES"),
		Insecure:          r.boolean("INSECURE"),
		AuthReads:         r.boolean("AUTH_READS"),
		TLS:               tlsFiles(r.get),
		GossipKeys:        gossipKeys,
		Roles:             roles,
		ClientLimits:      r.limits("CLIENT_LIMITS"),
		TotalClientLimits: r.limits("TOTAL_CLIENT_LIMITS"),
	}
}

func (r *envReader) report(errs ...error) { r.errs = append(r.errs, errs...) }

func (r *envReader) get(name string) string {
	v, _ := r.lookup(name)
	return v
}

func (r *envReader) required(name string) string {
	v := r.get(name)
	if v == "" {
		r.report(fmt.Errorf("%s is required", name))
	}
	return v
}

func (r *envReader) secret(name string) string {
	v, err := readSecret(r.get, name)
	r.report(err)
	return v
}

func (r *envReader) list(name string) []string {
	if v := r.get(name); v != "" {
		return strings.Split(v, ",")
	}
	return nil
}

func (r *envReader) number(name string) int {
	v := r.get(name)
	if v == "" {
		return 0
	}
	n, err := strconv.Atoi(v)
	if err != nil || n < 1 {
		r.report(fmt.Errorf("%s %q: use a whole number above 0", name, v))
	}
	return n
}

func (r *envReader) duration(name, fallback string) time.Duration {
	d, err := time.ParseDuration(cmp.Or(r.get(name), fallback))
	if err != nil {
		r.report(fmt.Errorf("%s %q: use a duration such as 50ms or 4s, or 0s", name, r.get(name)))
	}
	return d
}

func (r *envReader) boolean(name string) bool {
	v := cmp.Or(r.get(name), "false")
	b, err := strconv.ParseBool(v)
	if err != nil {
		r.report(fmt.Errorf("%s %q: use true or false", name, v))
	}
	return b
}

func (r *envReader) limits(name string) (limits clusterkit.ClientLimits) {
	if err := parseJSON(r.get(name), &limits); err != nil {
		r.report(fmt.Errorf(`%s: %w: use JSON such as {"connections":100}`, name, err))
	}
	return limits
}

// restrictToLoopback protects a node without certificates. It binds addresses that have no host
// to 127.0.0.1, and returns an error if other machines could still reach the store.
func (e *Env) restrictToLoopback() error {
	for _, addr := range []*string{&e.Options.HTTPAddr, &e.Options.Bind.HTTPAddr, &e.KVAddr} {
		if host, port, err := net.SplitHostPort(*addr); err == nil && host == "" {
			*addr = net.JoinHostPort("127.0.0.1", port)
		}
	}
	host, _, err := net.SplitHostPort(e.KVAddr)
	if err != nil {
		return nil // resolveKVAddrs has already reported the invalid address
	}
	if host == "localhost" || net.ParseIP(host).IsLoopback() {
		return nil
	}
	return fmt.Errorf("KV_ADDR %s is not a loopback address, so any client could read and write every key: "+
		"use 127.0.0.1, or set TLS_CA, TLS_CERT and TLS_KEY, or INSECURE=true on a trusted network", e.KVAddr)
}

// readSecret returns the variable name, or the contents of the file that name_FILE points to.
// A file is safer, because the environment of a process leaks more easily.
func readSecret(get func(string) string, name string) (string, error) {
	path := get(name + "_FILE")
	if path == "" {
		return get(name), nil
	}
	if get(name) != "" {
		return "", fmt.Errorf("%s and %s_FILE are both set: use one", name, name)
	}
	b, err := os.ReadFile(path) //#nosec G304 -- the operator chooses the file
	if err != nil {
		return "", fmt.Errorf("%s_FILE: %w", name, err)
	}
	secret := strings.TrimSpace(string(b))
	if secret == "" {
		return "", fmt.Errorf("%s_FILE: %s is empty", name, path)
	}
	return secret, nil
}

// tlsFiles returns the TLS options, or nil if TLS_CA, TLS_CERT and TLS_KEY are all unset.
func tlsFiles(get func(string) string) *clusterkit.TLS {
	if get("TLS_CA") == "" && get("TLS_CERT") == "" && get("TLS_KEY") == "" {
		return nil
	}
	return &clusterkit.TLS{
		CA: get("TLS_CA"), Cert: get("TLS_CERT"), Key: get("TLS_KEY"), Domain: get("TLS_DOMAIN"),
		HTTP: clusterkit.HTTPSecurity(get("TLS_HTTP")),
	}
}

// parseJSON decodes text into v, unless text is empty. It rejects unknown fields, because a misspelled
// prefix would grant a whole table.
func parseJSON(text string, v any) error {
	if text == "" {
		return nil
	}
	if !json.Valid([]byte(text)) {
		return errors.New("the value is not valid JSON") // The decoder's error could quote a token.
	}
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.DisallowUnknownFields()
	return decoder.Decode(v)
}

// parseGossipKeys decodes comma-separated base64 keys. The error never includes a key.
func parseGossipKeys(text string) (keys [][]byte, err error) {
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

// resolveKVAddrs sets the defaults of KVAddr and KVAdvertise, and validates both.
func (e *Env) resolveKVAddrs() (errs []error) {
	if e.KVAddr == "" {
		e.KVAddr = defaultKVAddr(cmp.Or(e.Options.Bind.HTTPAddr, e.Options.HTTPAddr))
	}
	if e.KVAddr != "" {
		if err := validateAddr(e.KVAddr); err != nil {
			errs = append(errs, fmt.Errorf("KV_ADDR %q: %w", e.KVAddr, err))
		}
	}
	if e.KVAdvertise == "" {
		e.KVAdvertise = Advertise(e.KVAddr)
		// If KVAddr is a wildcard address, advertise the host that peers use for Raft.
		host, port, _ := net.SplitHostPort(e.KVAdvertise)
		if raft, _, err := net.SplitHostPort(e.Options.RaftAddr); err == nil && host == "127.0.0.1" &&
			e.KVAdvertise != e.KVAddr {
			e.KVAdvertise = net.JoinHostPort(raft, port)
		}
	} else if err := validateAddr(e.KVAdvertise); err != nil {
		errs = append(errs, fmt.Errorf("KV_ADVERTISE %q: %w", e.KVAdvertise, err))
	}
	return errs
}

// kvPortOffset is added to the HTTP port to get the store's default port: 10080 for 8080.
const kvPortOffset = 2000

// defaultKVAddr derives the store's address from httpAddr. It returns "" if httpAddr is invalid,
// which ClusterKit reports later.
func defaultKVAddr(httpAddr string) string {
	host, text, err := net.SplitHostPort(httpAddr)
	port, portErr := strconv.Atoi(text)
	if err != nil || portErr != nil || port < 1 {
		return ""
	}
	return net.JoinHostPort(host, strconv.Itoa(port+kvPortOffset))
}

func validateAddr(addr string) error {
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		return errors.New("use host:port or :port, for example :8180")
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return fmt.Errorf("port %q: use a number from 1 to 65535, since other nodes must know it", port)
	}
	return nil
}

// Advertise converts a listen address to an address that can be dialed.
// It replaces an empty or wildcard host with 127.0.0.1.
func Advertise(addr string) string {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return addr
	}
	if host != "" && !net.ParseIP(host).IsUnspecified() {
		return addr
	}
	return net.JoinHostPort("127.0.0.1", port)
}

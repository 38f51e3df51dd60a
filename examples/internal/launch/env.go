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
	// CacheBytes is the size of the cache of the server-side store, or 0 for the default.
	CacheBytes int64
	// Level is the minimum log level.
	Level slog.Level
	// Get returns an environment variable, or "" if it is unset. Examples use it for their own settings.
	Get func(name string) string
}

// ReadEnv reads the configuration through lookup. The error names every invalid variable.
func ReadEnv(lookup func(string) (string, bool)) (Env, error) {
	var errs []error
	get := func(name string) string {
		v, _ := lookup(name)
		return v
	}
	secret := func(name string) string {
		v, err := readSecret(get, name)
		errs = append(errs, err)
		return v
	}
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
	boolean := func(name string) bool {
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
		Weight: number("WEIGHT"),
		Config: &clusterkit.Config{
			PartitionCount: number("PARTITION_COUNT"), ReplicationFactor: number("REPLICATION_FACTOR"),
			Hash: get("HASH"),
		},
		Security: clusterkit.Security{AuthToken: secret("AUTH_TOKEN")},
		Bind: clusterkit.Bind{
			HTTPAddr:   get("HTTP_BIND_ADDR"),
			RaftAddr:   get("RAFT_BIND_ADDR"),
			GossipAddr: get("GOSSIP_BIND_ADDR"),
		},
		Failover: clusterkit.Failover{OnQuorumLoss: clusterkit.QuorumLoss(get("ON_QUORUM_LOSS"))},
	}}
	for _, name := range []string{"NODE_ID", "HTTP_ADDR"} {
		if get(name) == "" {
			errs = append(errs, fmt.Errorf("%s is required", name))
		}
	}
	errs = append(errs, e.resolveKVAddrs()...)
	e.Options.DataDir = cmp.Or(e.Options.DataDir, filepath.Join("clusterkit-data", e.Options.NodeID))
	if v := get("INITIAL_MEMBERS"); v != "" {
		e.Options.InitialMembers = strings.Split(v, ",")
	}
	if e.Options.Withdraw, err = time.ParseDuration(cmp.Or(get("WITHDRAW"), "4s")); err != nil {
		errs = append(errs, fmt.Errorf("WITHDRAW %q: use a duration such as 4s, or 0s", get("WITHDRAW")))
	}
	if v := get("HTTP_NAMES"); v != "" {
		e.Options.Security.HTTPNames = strings.Split(v, ",")
	}
	if v := get("ALLOWED_CIDRS"); v != "" {
		e.Options.Security.AllowedCIDRs = strings.Split(v, ",")
	}
	if v := get("FORWARD_SERVICES"); v != "" {
		e.Options.Security.ForwardServices = strings.Split(v, ",")
	}
	e.CacheBytes = int64(number("CACHE_BYTES"))
	e.Options.Bootstrap = boolean("BOOTSTRAP")
	e.Options.BootstrapExpect = number("BOOTSTRAP_EXPECT")
	e.Options.Security.Insecure = boolean("INSECURE")
	e.Options.Security.AuthReads = boolean("AUTH_READS")
	e.Options.Security.Profiling = boolean("PROFILING")
	e.Options.Security.TLS = tlsFiles(get)
	if e.Options.Security.GossipKeys, err = parseGossipKeys(secret("GOSSIP_KEYS")); err != nil {
		errs = append(errs, err)
	}
	if err := parseJSON(secret("ROLES"), &e.Options.Security.Roles); err != nil {
		errs = append(errs, fmt.Errorf("ROLES: %w: use a JSON array of roles, as in docs/security.md", err))
	}
	for name, limits := range map[string]*clusterkit.ClientLimits{
		"CLIENT_LIMITS": &e.Options.Security.ClientLimits, "TOTAL_CLIENT_LIMITS": &e.Options.Security.TotalClientLimits,
	} {
		if err := parseJSON(get(name), limits); err != nil {
			errs = append(errs, fmt.Errorf(`%s: %w: use JSON such as {"connections":100}`, name, err))
		}
	}
	if v := get("LOG_LEVEL"); v != "" {
		if err := e.Level.UnmarshalText([]byte(v)); err != nil {
			errs = append(errs, fmt.Errorf("LOG_LEVEL %q: use debug, info, warn or error", v))
		}
	}
	if e.Options.Security.TLS == nil && !e.Options.Security.Insecure {
		errs = append(errs, e.restrictToLoopback())
	}
	return e, errors.Join(errs...)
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
	e.KVAdvertise = e.Get("KV_ADVERTISE")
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

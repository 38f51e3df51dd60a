package clusterkit

import (
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/util/duration"
	"github.com/skshohagmiah/clusterkit/internal/util/setting"
)

// OptionsFromEnv reads a node's options from environment variables, so that one binary runs on a laptop, in Compose
// and in Kubernetes. These two commands start a cluster on one machine:
//
//	NODE_ID=node-1 HTTP_ADDR=127.0.0.1:8080 DATA_DIR=data/1 ./app
//	NODE_ID=node-2 HTTP_ADDR=127.0.0.1:8081 DATA_DIR=data/2 JOIN_ADDR=127.0.0.1:8080 ./app
//
// Each variable sets one field of [Options], whose comment explains it. NODE_ID and HTTP_ADDR are required. Any other
// variable that is unset or empty leaves the field's default. Set what describes the program, such as Storage, in the
// result before you pass it to [NewClusterKit]. The result's Config is never nil.
//
//	Variable             Field                       Example
//	NODE_ID              NodeID                      node-1
//	NODE_NAME            NodeName                    Server-1
//	APP_BUILD            Build                       v1.4.0
//	HTTP_ADDR            HTTPAddr                    10.0.0.5:8080
//	RAFT_ADDR            RaftAddr                    10.0.0.5:9001
//	GOSSIP_ADDR          GossipAddr                  10.0.0.5:10001
//	HTTP_BIND_ADDR       Bind.HTTPAddr               :8080
//	RAFT_BIND_ADDR       Bind.RaftAddr               :9001
//	GOSSIP_BIND_ADDR     Bind.GossipAddr             :10001
//	JOIN_ADDR            JoinAddr                    10.0.0.6:8080,10.0.0.7:8080, also with INITIAL_MEMBERS
//	BOOTSTRAP            Bootstrap                   true
//	INITIAL_MEMBERS      InitialMembers              a=db-a:8080,b=db-b:8080,c=db-c:8080
//	BOOTSTRAP_EXPECT     BootstrapExpect             3
//	DATA_DIR             DataDir                     /data
//	ZONE                 Zone                        eu-west-1a
//	WEIGHT               Weight                      2
//	FORWARD_ONLY         ForwardOnly                 true
//	NON_VOTER            NonVoter                    true
//	SLOW_STORE           SlowStoreThreshold          200ms
//	WITHDRAW             Withdraw                    4s
//	LOG_LEVEL            Logger, as text on stderr   debug, info, warn or error
//	CLUSTER_NAME         Config.ClusterName          orders
//	PARTITION_COUNT      Config.PartitionCount       64
//	REPLICATION_FACTOR   Config.ReplicationFactor    3
//	HASH                 Config.Hash                 xxhash64, fnv1a or md5
//	MIN_LEASE            Failover.MinLease           50ms
//	ROLE_CHANGE_TIMEOUT  Failover.RoleChangeTimeout  2m
//	CRASH_LINKS_OFF      Failover.CrashLinksOff      true
//	CLUSTER_SECRET       Security.Secret             the output of "clusterkit keys generate"
//	TLS_CA               Security.TLS.CA             /tls/ca.pem
//	TLS_CERT             Security.TLS.Cert           /tls/node.pem
//	TLS_KEY              Security.TLS.Key            /tls/node-key.pem
//	TLS_DOMAIN           Security.TLS.Domain         orders
//	TLS_HTTP             Security.TLS.HTTP           https or mutual
//	GOSSIP_KEYS          Security.GossipKeys         a list of keys from "clusterkit keys generate"
//	AUTH_TOKEN           Security.AuthToken          the output of "head -c 32 /dev/urandom | base64"
//	AUTH_READS           Security.AuthReads          true
//	INSECURE             Security.Insecure           true
//	ENCRYPTED_NETWORK    Security.EncryptedNetwork   true
//	ALLOWED_CIDRS        Security.AllowedCIDRs       10.0.0.0/8,fd00::/8
//	HTTP_NAMES           Security.HTTPNames          admin.example.com
//	FORWARD_SERVICES     Security.ForwardServices    http
//	ROLES                Security.Roles              [{"name":"app","grants":[{"table":"kv","write":true}]}]
//	CLIENT_LIMITS        Security.ClientLimits       {"connections":100}
//	TOTAL_CLIENT_LIMITS  Security.TotalClientLimits  {"watches":5000}
//
// CLUSTER_SECRET, GOSSIP_KEYS, AUTH_TOKEN and ROLES are confidential. An environment leaks more easily than a file, so
// prefer the same names with _FILE, such as CLUSTER_SECRET_FILE, which name a file that holds the value. Tokens
// are required for your own handlers only if you wrap them with [ClusterKit.Authenticate].
//
// Without BOOTSTRAP, "node-1" creates a cluster if it is on loopback and is not told whom to join. BOOTSTRAP=false
// forbids that.
//
// Commas or line breaks separate the items of a list. Empty items, and space around a value or an item, are ignored.
// A file may have CRLF, a byte order mark, or UTF-16 with such a mark. A value must be final: one that still has
// quotes, a leading ~, a ${NAME} or a # comment is refused, because only a shell would have interpreted those.
//
// An IPv6 address needs no brackets, so "$(POD_IP):9001" works in the manifest of any pod. WITHDRAW also sets
// ShutdownTimeout, to 21 s more, so that a longer wait for the load balancer takes no time from the last requests.
// Above 4s, a pod therefore needs more than its default 30 s.
//
// The error names every variable with a bad value, one on each line, and never quotes a secret. What the program can
// still add, such as a secret for an address that needs one, is checked by NewClusterKit. Its error then names
// the variable too.
func OptionsFromEnv() (Options, error) {
	o := Options{Config: &Config{}, fromEnv: true}
	var files TLS
	var errs []error
	toValidate := map[string]bool{"NODE_ID": true, "HTTP_ADDR": true}
	for _, v := range envVariables(&o, &files) {
		isSet, err := v.read()
		if err != nil {
			errs = append(errs, fmt.Errorf("clusterkit: %w", err))
		} else if isSet {
			toValidate[v.name] = true
		}
	}
	if files != (TLS{}) {
		o.Security.TLS = &files
	}
	if o.Withdraw > 0 {
		o.ShutdownTimeout = o.Withdraw + timeAfterWithdraw
	}

	// Only the program can set Services and Authorize, so the checks that depend on them must pass for now.
	trial := internalOptions(o)
	trial.ForwardServices = nil
	trial.Authorize = func(*http.Request) error { return nil }
	_, err := config.New(trial)
	errs = append(errs, nameVariables(err, func(name string) bool { return toValidate[name] }))
	return o, errors.Join(errs...)
}

// timeAfterWithdraw is the time for the last requests of a stop. A WITHDRAW of 4 s gives the default ShutdownTimeout.
const timeAfterWithdraw = 21 * time.Second

// envVariable connects an environment variable to a field of Options.
type envVariable struct {
	name  string
	field string // as the errors of package config spell it
	set   func(text string) error
}

// envVariables returns all variables. They store their values in o and files.
func envVariables(o *Options, files *TLS) []envVariable {
	security := &o.Security
	return []envVariable{
		{"NODE_ID", "NodeID", into(&o.NodeID, parseText)},
		{"NODE_NAME", "NodeName", into(&o.NodeName, parseText)},
		{"APP_BUILD", "Build", into(&o.Build, parseText)},
		{"HTTP_ADDR", "HTTPAddr", into(&o.HTTPAddr, parseAddr)},
		{"RAFT_ADDR", "RaftAddr", into(&o.RaftAddr, parseAddr)},
		{"GOSSIP_ADDR", "GossipAddr", into(&o.GossipAddr, parseAddr)},
		{"HTTP_BIND_ADDR", "Bind.HTTPAddr", into(&o.Bind.HTTPAddr, parseAddr)},
		{"RAFT_BIND_ADDR", "Bind.RaftAddr", into(&o.Bind.RaftAddr, parseAddr)},
		{"GOSSIP_BIND_ADDR", "Bind.GossipAddr", into(&o.Bind.GossipAddr, parseAddr)},
		{"JOIN_ADDR", "JoinAddr", into(&o.JoinAddr, parseJoinAddr)},
		{"BOOTSTRAP", "Bootstrap", into(&o.Bootstrap, parseBool)},
		{"INITIAL_MEMBERS", "InitialMembers", into(&o.InitialMembers, listOf(parseMember))},
		{"BOOTSTRAP_EXPECT", "BootstrapExpect", into(&o.BootstrapExpect, parseCount)},
		{"DATA_DIR", "DataDir", into(&o.DataDir, parseText)},
		{"ZONE", "Zone", into(&o.Zone, parseText)},
		{"WEIGHT", "Weight", into(&o.Weight, parseCount)},
		{"FORWARD_ONLY", "ForwardOnly", into(&o.ForwardOnly, parseBool)},
		{"NON_VOTER", "NonVoter", into(&o.NonVoter, parseBool)},
		{"SLOW_STORE", "SlowStoreThreshold", into(&o.SlowStoreThreshold, parseDuration)},
		{"WITHDRAW", "Withdraw", into(&o.Withdraw, parseDuration)},
		{"LOG_LEVEL", "Logger", into(&o.Logger, parseLogLevel)},
		{"CLUSTER_NAME", "Config.ClusterName", into(&o.Config.ClusterName, parseText)},
		{"PARTITION_COUNT", "Config.PartitionCount", into(&o.Config.PartitionCount, parseCount)},
		{"REPLICATION_FACTOR", "Config.ReplicationFactor", into(&o.Config.ReplicationFactor, parseCount)},
		{"HASH", "Config.Hash", into(&o.Config.Hash, parseText)},
		{"MIN_LEASE", "Failover.MinLease", into(&o.Failover.MinLease, parseDuration)},
		{"ROLE_CHANGE_TIMEOUT", "Failover.RoleChangeTimeout", into(&o.Failover.RoleChangeTimeout, parseDuration)},
		{"CRASH_LINKS_OFF", "Failover.CrashLinksOff", into(&o.Failover.CrashLinksOff, parseBool)},
		{"CLUSTER_SECRET", "Security.Secret", into(&security.Secret, parseText)},
		{"TLS_CA", "Security.TLS.CA", into(&files.CA, parsePath)},
		{"TLS_CERT", "Security.TLS.Cert", into(&files.Cert, parsePath)},
		{"TLS_KEY", "Security.TLS.Key", into(&files.Key, parsePath)},
		{"TLS_DOMAIN", "Security.TLS.Domain", into(&files.Domain, parseText)},
		{"TLS_HTTP", "Security.TLS.HTTP", into(&files.HTTP, parseText)},
		{"GOSSIP_KEYS", "Security.GossipKeys", into(&security.GossipKeys, listOf(parseGossipKey))},
		{"AUTH_TOKEN", "Security.AuthToken", into(&security.AuthToken, parseText)},
		{"AUTH_READS", "Security.AuthReads", into(&security.AuthReads, parseBool)},
		{"INSECURE", "Security.Insecure", into(&security.Insecure, parseBool)},
		{"ENCRYPTED_NETWORK", "Security.EncryptedNetwork", into(&security.EncryptedNetwork, parseBool)},
		{"ALLOWED_CIDRS", "Security.AllowedCIDRs", into(&security.AllowedCIDRs, parseNetworks)},
		{"HTTP_NAMES", "Security.HTTPNames", into(&security.HTTPNames, listOf(parseText[string]))},
		{"FORWARD_SERVICES", "Security.ForwardServices", into(&security.ForwardServices, listOf(parseText[string]))},
		{"ROLES", "Security.Roles", into(&security.Roles, setting.ParseJSON)},
		{"CLIENT_LIMITS", "Security.ClientLimits", into(&security.ClientLimits, setting.ParseJSON)},
		{"TOTAL_CLIENT_LIMITS", "Security.TotalClientLimits", into(&security.TotalClientLimits, setting.ParseJSON)},
	}
}

// source returns the variable that supplies the value: v itself, or for a secret the one that names its file.
func (v envVariable) source() string {
	isSecret := slices.Contains([]string{"CLUSTER_SECRET", "GOSSIP_KEYS", "AUTH_TOKEN", "ROLES"}, v.name)
	if isSecret && setting.Trim(os.Getenv(v.name+"_FILE")) != "" {
		return v.name + "_FILE"
	}
	return v.name
}

// read stores the variable's value in its field. The error starts with the name of the variable.
func (v envVariable) read() (isSet bool, _ error) {
	source := v.source()
	text, err := setting.Variable(source)
	switch {
	case source == "DATA_DIR":
		err = nil // config.New repeats the check, and says what to do with data in that directory.
	case source != v.name && setting.Trim(os.Getenv(v.name)) != "":
		return true, fmt.Errorf("%s and %s are both set: use one", v.name, source)
	case source != v.name && err == nil:
		text, err = setting.ReadFile(text)
	}
	if err == nil && text != "" {
		err = v.set(text)
	}
	if err != nil {
		return true, fmt.Errorf("%s: %w", source, err)
	}
	return text != "", nil
}

// nameVariables adds the variable to each of the joined errors of config.New, which start with their field. It drops
// an error unless keep accepts the variable. That is "" for a field without one.
func nameVariables(err error, keep func(name string) bool) error {
	joined, ok := err.(interface{ Unwrap() []error })
	if !ok {
		return err
	}
	byField := make(map[string]envVariable)
	for _, v := range envVariables(&Options{Config: &Config{}}, &TLS{}) {
		byField[v.field] = v
	}
	var kept []error
	for _, err := range joined.Unwrap() {
		text := strings.TrimPrefix(err.Error(), "clusterkit: Options.")
		v, ok := byField[text[:max(0, strings.IndexAny(text, " :["))]]
		if ok {
			err = fmt.Errorf("clusterkit: %s: %s", v.source(), text)
		}
		if keep(v.name) {
			kept = append(kept, err)
		}
	}
	return errors.Join(kept...)
}

// into returns a function that parses a text and stores the result in field.
func into[T any](field *T, parse func(string) (T, error)) func(string) error {
	return func(text string) (err error) {
		*field, err = parse(text)
		return err
	}
}

// listOf returns a parser for a list of items.
func listOf[T any](parse func(string) (T, error)) func(string) ([]T, error) {
	return func(text string) (items []T, _ error) {
		for i, word := range setting.List(text) {
			item, err := parse(word)
			if err != nil {
				return nil, fmt.Errorf("item %d: %w", i+1, err)
			}
			items = append(items, item)
		}
		return items, nil
	}
}

func parseText[T ~string](text string) (T, error) { return T(setting.Trim(text)), nil }

func parsePath(path string) (string, error) {
	_, err := setting.ReadFile(path)
	return path, err
}

// parseAddr adds the brackets that a manifest cannot write, because it does not know the family of a pod's address.
func parseAddr(addr string) (string, error) {
	colon := strings.LastIndexByte(addr, ':')
	if ip, err := netip.ParseAddr(addr[:max(0, colon)]); err == nil {
		return net.JoinHostPort(ip.String(), addr[colon+1:]), nil
	}
	return addr, nil
}

func parseJoinAddr(text string) (string, error) {
	addrs, err := listOf(parseAddr)(text)
	return strings.Join(addrs, ","), err
}

// parseNetworks refuses a list without items, such as "${A},${B}" can leave, because that would allow every host.
func parseNetworks(text string) ([]string, error) {
	if networks := setting.List(text); len(networks) > 0 {
		return networks, nil
	}
	return nil, errors.New("all items are empty: name a network, or unset the variable to allow every host")
}

func parseMember(text string) (string, error) {
	start := strings.IndexByte(text, '=') + 1
	addr, err := parseAddr(text[start:])
	return text[:start] + addr, err
}

func parseBool(text string) (bool, error) {
	b, err := strconv.ParseBool(text)
	if err != nil {
		return false, fmt.Errorf("%q is invalid: use true or false", text)
	}
	return b, nil
}

func parseCount(text string) (int, error) {
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 {
		return 0, fmt.Errorf("%q is invalid: use a whole number above 0", text)
	}
	return n, nil
}

func parseDuration(text string) (time.Duration, error) {
	d, err := duration.Parse(text)
	if err != nil {
		return 0, fmt.Errorf("%q is invalid: use a duration such as 50ms or 4s", text)
	}
	return d, nil
}

func parseLogLevel(text string) (*slog.Logger, error) {
	var level slog.Level
	if err := level.UnmarshalText([]byte(text)); err != nil {
		return nil, fmt.Errorf("%q is invalid: use debug, info, warn or error", text)
	}
	return slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: level})), nil
}

func parseGossipKey(text string) ([]byte, error) {
	key, err := base64.StdEncoding.DecodeString(text)
	if err != nil {
		return nil, errors.New("the key is not base64: create one with `clusterkit keys generate`")
	}
	return key, nil
}

package kvapi

import (
	"cmp"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

// portOffset is added to the node's HTTP port to get the store's default port: 10080 for 8080.
const portOffset = 2000

// NewServer returns a server for KV_ADDR, without a handler, and registers its address in options as the service "kv".
// It also sets the stores' defaults for WITHDRAW and LOG_LEVEL, and keeps a node without credentials on loopback.
// ../../tableserver/README.md explains the variables.
func NewServer(options *clusterkit.Options) (*http.Server, error) {
	host, port, _ := splitAddr(cmp.Or(options.Bind.HTTPAddr, options.HTTPAddr))
	host, port, err := splitAddr(cmp.Or(variable("KV_ADDR"), joinAddr(host, port+portOffset)))
	if err != nil {
		return nil, fmt.Errorf("KV_ADDR: %w", err)
	}
	security := options.Security
	if security.Secret == "" && security.TLS == nil && !security.Insecure {
		for _, addr := range []*string{&options.HTTPAddr, &options.Bind.HTTPAddr} {
			if strings.HasPrefix(*addr, ":") {
				*addr = "127.0.0.1" + *addr
			}
		}
		host = cmp.Or(host, "127.0.0.1")
		if host != "localhost" && !net.ParseIP(host).IsLoopback() {
			return nil, fmt.Errorf("KV_ADDR: %s is not a loopback address, so any client could read and write every "+
				"key: use 127.0.0.1, or set CLUSTER_SECRET_FILE, or INSECURE=true on a trusted network", host)
		}
	}
	publicHost := host
	if isAllInterfaces(host) {
		publicHost = clusterHost(options)
	}
	advertised := cmp.Or(variable("KV_ADVERTISE"), joinAddr(publicHost, port))
	if _, _, err := splitAddr(advertised); err != nil {
		return nil, fmt.Errorf("KV_ADVERTISE: %w", err)
	}

	options.Services = map[string]string{"kv": advertised}
	options.Logger = cmp.Or(options.Logger, slog.New(slog.NewTextHandler(os.Stderr, nil)))
	if variable("WITHDRAW") == "" {
		options.Withdraw = 4 * time.Second // two failed probes of a load balancer that sends one every 2 s
	}
	return &http.Server{
		Addr:              joinAddr(host, port),
		ReadHeaderTimeout: 5 * time.Second,
		ReadTimeout:       30 * time.Second,
		WriteTimeout:      30 * time.Second,
		IdleTimeout:       time.Minute,
		MaxHeaderBytes:    16 << 10, // fits a 4 KiB key in which every byte is escaped
		ErrorLog:          slog.NewLogLogger(options.Logger.Handler(), slog.LevelWarn),
	}, nil
}

// Protect refuses unknown host names, under which a web page could reach the store by DNS rebinding. It also requires
// credentials if the node has roles. Otherwise a client could escape its role by sending none.
func Protect(ck *clusterkit.ClusterKit, options clusterkit.Options, next http.Handler) http.Handler {
	if len(options.Security.Roles) > 0 {
		next = ck.Authenticate(next)
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Clusterkit-Unknown-Host") != "" { // Run adds it.
			http.Error(w, "the host name is unknown: add it to HTTP_NAMES", http.StatusMisdirectedRequest)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// clusterHost returns the host at which other nodes reach this one: that of RaftAddr, or of its default.
func clusterHost(options *clusterkit.Options) string {
	addr := options.RaftAddr
	if addr == "" && options.Security.Secret != "" {
		addr = options.HTTPAddr
	}
	if host, _, _ := net.SplitHostPort(addr); !isAllInterfaces(host) {
		return host
	}
	return "127.0.0.1"
}

func variable(name string) string { return strings.TrimSpace(os.Getenv(name)) }

func isAllInterfaces(host string) bool { return host == "" || net.ParseIP(host).IsUnspecified() }

func splitAddr(addr string) (host string, port int, err error) {
	host, text, _ := net.SplitHostPort(addr) // An error leaves text empty.
	if port, _ = strconv.Atoi(text); port < 1 || port > 65535 || strings.ContainsAny(host, `$"'`) {
		return host, 0, fmt.Errorf("%q is invalid: use host:port or :port, with a port from 1 to 65535", addr)
	}
	return host, port, nil
}

func joinAddr(host string, port int) string { return net.JoinHostPort(host, strconv.Itoa(port)) }

// Command ingester sums samples by series, in memory. A rollout, a join or a split loses no sample. A crash loses at
// most a second of them, and stopping all nodes loses all. It shows NewFunc, NewQuery and NewState. After "go build":
//
//	NODE_ID=node-1 DATA_DIR=data/1 HTTP_ADDR=127.0.0.1:8080 ./ingester &
//	export JOIN_ADDR=127.0.0.1:8080
//	NODE_ID=node-2 DATA_DIR=data/2 HTTP_ADDR=127.0.0.1:8081 APP_ADDR=127.0.0.1:9081 ./ingester &
//	NODE_ID=node-3 DATA_DIR=data/3 HTTP_ADDR=127.0.0.1:8082 APP_ADDR=127.0.0.1:9082 ./ingester &
//	curl -fs --retry 9 --retry-all-errors localhost:8081/ready localhost:8082/ready
//	printf 'acme/cpu 2\nacme/disk 0.5\n' | curl --data-binary @- localhost:9081/samples
//	curl localhost:9082/total/acme/ # 2.5, for the series with the prefix acme/
package main

import (
	"cmp"
	"context"
	"encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"net/http"
	"os"
	"os/signal"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/workload"
)

var sampleLine = regexp.MustCompile(`^([[:graph:]]{1,200})[ \t]+(-?\d{1,15}(?:\.\d+)?)$`)

type sample struct {
	Series string
	Value  float64
	Line   int
}

type sums map[string]float64 // the state of one partition, by series

func main() {
	options, err := clusterkit.OptionsFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	ck, err := clusterkit.NewClusterKit(options)
	if err != nil {
		log.Fatal(err)
	}
	addr := cmp.Or(os.Getenv("APP_ADDR"), "127.0.0.1:9080")
	server := &http.Server{Addr: addr, Handler: newHandler(ck), ReadHeaderTimeout: 5 * time.Second}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the process immediately.
	if err := ck.Run(ctx, server); err != nil {
		log.Fatal(err)
	}
}

func newHandler(ck *clusterkit.ClusterKit) http.Handler {
	state := workload.NewState(ck, "sums", workload.StateOptions[sums]{
		New:  func() sums { return sums{} },
		Save: func(all sums, w io.Writer) error { return json.MarshalWrite(w, all) },
		Load: func(r io.Reader) (all sums, err error) {
			err = json.UnmarshalRead(r, &all)
			return all, err
		},
		Split: func(all sums, moves func(series string) bool) sums {
			moved := maps.Clone(all)
			maps.DeleteFunc(moved, func(series string, _ float64) bool { return !moves(series) })
			maps.DeleteFunc(all, func(series string, _ float64) bool { return moves(series) })
			return moved
		},
	})
	add := workload.NewFunc(ck, "add", func(s sample) string { return s.Series },
		func(ctx context.Context, _ clusterkit.FencingToken, s sample) (struct{}, error) {
			return struct{}{}, state.Update(ctx, func(all sums) error {
				all[s.Series] += s.Value
				return nil
			})
		})
	subtotal := workload.NewQuery(ck, "subtotal",
		func(ctx context.Context, _ clusterkit.FencingToken, prefix string) (sum float64, err error) {
			err = state.View(ctx, func(all sums) error {
				for series, value := range all {
					if strings.HasPrefix(series, prefix) {
						sum += value
					}
				}
				return nil
			})
			return sum, err
		})

	mux := http.NewServeMux()
	mux.HandleFunc("POST /samples", func(w http.ResponseWriter, r *http.Request) {
		samples, err := parse(http.MaxBytesReader(w, r.Body, 1<<20))
		if err != nil {
			http.Error(w, "nothing was added: "+err.Error(), http.StatusBadRequest)
			return
		}
		var failures []string // A line that is not listed was added.
		for i, result := range add.CallMany(r.Context(), samples) {
			if errors.Is(result.Err, clusterkit.ErrUnknown) {
				failures = append(failures, fmt.Sprintf("line %d may have been added", samples[i].Line))
			} else if result.Err != nil {
				failures = append(failures, fmt.Sprintf("line %d was not added: send it again", samples[i].Line))
			}
		}
		if len(failures) > 0 { // After a 5xx, clients and proxies would repeat the whole batch.
			http.Error(w, strings.Join(failures, "\n"), http.StatusFailedDependency)
		}
	})
	mux.HandleFunc("GET /total/{prefix...}", func(w http.ResponseWriter, r *http.Request) {
		subtotals, err := subtotal.AskAll(r.Context(), r.PathValue("prefix"))
		if err != nil { // It names the missing partitions.
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		var total float64
		for _, sum := range subtotals {
			total += sum
		}
		fmt.Fprintf(w, "%.15g\n", total) //#nosec G705 -- a number is no markup
	})
	return mux
}

// parse returns the samples of a body, or an error if any line is invalid.
func parse(body io.Reader) (samples []sample, _ error) {
	text, err := io.ReadAll(body)
	if err != nil {
		return nil, fmt.Errorf("%w: send a complete body of at most 1 MiB", err)
	}
	for i, line := range strings.Split(string(text), "\n") {
		line = strings.Trim(line, " \t\r\uFEFF") // Some editors begin a file with a byte order mark.
		if fields := sampleLine.FindStringSubmatch(line); fields != nil {
			value, _ := strconv.ParseFloat(fields[2], 64) // The pattern has checked it.
			samples = append(samples, sample{fields[1], value, i + 1})
		} else if line != "" {
			return nil, fmt.Errorf("line %d is invalid: write a series of at most 200 ASCII characters, "+
				"and a decimal number below 10^15, such as acme/cpu 0.5", i+1)
		}
	}
	return samples, nil
}

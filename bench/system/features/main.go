// Command features uses every feature of the library, as a node or as a client. "bench rollout" builds it with this
// checkout and with the last release, so it and package system may use only the API that both have.
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/skshohagmiah/clusterkit/bench/system"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := system.ServeFeatures(ctx)
	stop()
	if err != nil {
		log.Fatal(err)
	}
}

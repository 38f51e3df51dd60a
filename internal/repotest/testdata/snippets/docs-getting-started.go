// This file declares the names that the snippets of docs/getting-started.md use without introducing them.
package snippets

import (
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

type session struct{}

var routes func(*replica.Table[session]) http.Handler

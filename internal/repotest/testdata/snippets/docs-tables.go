// This file declares the names that the snippets of docs/tables.md use without introducing them.
package snippets

import (
	"context"
	"errors"
	"log"
	"net/http"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/replica"
)

type Session struct{ User string }

var (
	ck               *clusterkit.ClusterKit
	sessions         *replica.Table[Session]
	stock            *replica.Table[int]
	orders           *replica.Table[string]
	session          Session
	count            int
	counts           map[string]int
	requestID, token string
	take             replica.Call[int, int]
	errSoldOut       error
	ship             func(ctx context.Context, key, item string) error
)

// This file declares the names that the snippets of docs/tables.md use without introducing them.
package snippets

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/replica"
)

var (
	ck               *clusterkit.ClusterKit
	stock            *replica.Table[int]
	orders           *replica.Table[string]
	failures         *replica.Table[string]
	txn              *replica.Txn
	failedAt         time.Time
	last             string
	requestID, token string
	errSoldOut       error
	sellOne          func(*int, *replica.KeyState) error
	ship             func(ctx context.Context, key, item string) error
)

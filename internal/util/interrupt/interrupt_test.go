package interrupt

import (
	"context"
	"errors"
	"os"
	"testing"
	"time"
)

func TestFile_EndsTheWaitForAStalledPipe(t *testing.T) {
	t.Parallel()
	for name, call := range map[string]func(ctx context.Context, r, w *os.File) (int, error){
		"read": func(ctx context.Context, r, _ *os.File) (int, error) { return NewFile(ctx, r).Read(make([]byte, 1)) },
		"write": func(ctx context.Context, _, w *os.File) (int, error) {
			return NewFile(ctx, w).Write(make([]byte, 16<<20))
		},
	} {
		r, w, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		if _, err := call(ctx, r, w); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the %s returns %v, want the error of the context", name, err)
		}
		cancel()
		if err := errors.Join(r.Close(), w.Close()); err != nil {
			t.Fatal(err)
		}
	}
}

package replica

import "github.com/skshohagmiah/clusterkit/replica/internal/server"

var _ server.Owner = (*store)(nil)

// AdjustServer implements server.Owner.
func (s *store) AdjustServer(adjust func(*server.Config)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	earlier := s.adjustServer
	s.adjustServer = func(config *server.Config) {
		adjust(config)
		if earlier != nil {
			earlier(config)
		}
	}
}

// Server implements server.Owner.
func (s *store) Server() *server.Server {
	if !s.running.Load() {
		return nil
	}
	return s.server
}

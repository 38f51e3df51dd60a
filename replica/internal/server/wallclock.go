package server

import "time"

// wallTime returns the wall clock of now as the time since the Unix epoch. Unlike UnixNano, it does not overflow
// in a distant year.
func (s *Server) wallTime(now time.Time) time.Duration {
	if s.config.WallClockOffset != nil {
		now = now.Add(s.config.WallClockOffset())
	}
	return now.Sub(time.Unix(0, 0))
}

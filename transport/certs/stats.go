package certs

import "time"

// Stats are the figures of a Store at one moment. Package certmetrics exports the figures to Prometheus.
type Stats struct {
	ReloadFailed bool                     // the files are not valid, so older certificates are in use
	Refused      uint64                   // this many handshakes failed because of the other side's certificate
	Ends         map[FileSerial]time.Time // Ends has the end of each certificate in use
	Connections  map[string]int           // Connections counts the open connections by the serial number of this process's certificate
}

// FileSerial names a certificate in the directory of a Store.
type FileSerial struct{ File, Serial string }

// Stats returns the Store's figures.
func (s *Store) Stats() Stats {
	now := s.current.Load()
	out := Stats{ReloadFailed: s.reloadFailed.Load(), Refused: s.refused.Load(), Ends: map[FileSerial]time.Time{}, Connections: s.connsBySerial()}
	delete(out.Connections, "") // a client may have no certificate
	for _, a := range now.authorities {
		out.Ends[FileSerial{AuthoritiesFile, serialOf(a)}] = a.NotAfter
	}
	if now.own != nil {
		name, _ := Files(s.config.Role)
		out.Ends[FileSerial{name, now.serial}] = now.own.Leaf.NotAfter
	}
	return out
}

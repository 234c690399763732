package partition

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"path"
	"regexp"
	"strings"
	"time"
)

// BackupSchedule says where and when a cluster makes backups by itself. The zero value makes none. The schedule has
// no secret: each node has its own credentials.
type BackupSchedule struct {
	URL        string `json:"url"`
	Every      int64  `json:"every"` // in seconds; backups are planned at the multiples of this time, in UTC
	KeepLast   int    `json:"keep_last"`
	KeepDaily  int    `json:"keep_daily"`
	KeepWeekly int    `json:"keep_weekly"`
	Rate       int64  `json:"rate"` // in bytes per second; 0 means no limit
	// EncryptionKeyFile is a path on the nodes; "" means no encryption. A node without the file makes no backup.
	EncryptionKeyFile string `json:"encryption_key_file,omitempty"`
}

const (
	// MaxBackupText limits each path of a schedule and each text of a BackupReport, in bytes.
	MaxBackupText = 1024
	// maxBackupEvery is a year, in seconds.
	maxBackupEvery = 366 * 24 * 60 * 60
	// minBackupGrace covers a failover during a backup.
	minBackupGrace = 30 * time.Second
)

// IsSet reports whether the schedule makes backups.
func (s BackupSchedule) IsSet() bool { return s != BackupSchedule{} }

// Interval returns the time between two backups.
func (s BackupSchedule) Interval() time.Duration { return time.Duration(s.Every) * time.Second }

// String describes the schedule for operators.
func (s BackupSchedule) String() string {
	if !s.IsSet() {
		return "none"
	}
	kept := "all"
	if max(s.KeepLast, s.KeepDaily, s.KeepWeekly) > 0 {
		kept = fmt.Sprintf("the last %d, %d daily and %d weekly", s.KeepLast, s.KeepDaily, s.KeepWeekly)
	}
	target := s.URL
	if s.EncryptionKeyFile != "" {
		target += ", encrypted"
	}
	return fmt.Sprintf("every %v to %s, keeping %s", s.Interval(), target, kept)
}

// Validate reports all errors at once. The errors do not repeat the URL, because a wrong one may have a secret.
func (s BackupSchedule) Validate() error {
	if !s.IsSet() {
		return nil
	}
	var errs []error
	if len(s.URL) > MaxBackupText || (!path.IsAbs(s.URL) && !isS3URL(s.URL)) {
		errs = append(errs, fmt.Errorf("backup URL: want an absolute path, or s3://BUCKET/PREFIX without credentials and with no parameters but region and endpoint=http[s]://HOST:PORT, in at most %d bytes", MaxBackupText))
	}
	if file := s.EncryptionKeyFile; len(file) > MaxBackupText || (file != "" && !path.IsAbs(file)) {
		errs = append(errs, fmt.Errorf("encryption key file: want its absolute path on the nodes, in at most %d bytes", MaxBackupText))
	}
	if s.Every < 1 || s.Every > maxBackupEvery {
		errs = append(errs, fmt.Errorf("a backup every %d s: want 1 s to 366 days", s.Every))
	}
	if min(s.KeepLast, s.KeepDaily, s.KeepWeekly) < 0 || s.Rate < 0 {
		errs = append(errs, errors.New("the numbers of backups to keep, and their rate: want 0 or more"))
	}
	return errors.Join(errs...)
}

// validEndpoint matches an endpoint of S3 that has only a scheme, a host and a port.
var validEndpoint = regexp.MustCompile(`^https?://[^/@?#]+/?$`)

// isS3URL reports whether the text is a URL of S3 without credentials. If the secret in s3://ID:SECRET@BUCKET has a
// slash, the parser may find a host with a colon instead of a user.
func isS3URL(text string) bool {
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "s3" || u.Host == "" || u.User != nil || strings.Contains(u.Host, ":") || u.Fragment != "" {
		return false
	}
	query, err := url.ParseQuery(u.RawQuery)
	for _, endpoint := range query["endpoint"] {
		if !validEndpoint.MatchString(endpoint) {
			return false
		}
	}
	query.Del("endpoint")
	query.Del("region")
	return err == nil && len(query) == 0
}

// Backups is the state of the backup schedule. Its times are in Unix milliseconds.
type Backups struct {
	Since int64      `json:"since"` // when the schedule got its URL or its interval, or the map was recovered
	Turn  NodeID     `json:"turn"`  // see Map.BackupNode
	Last  LastBackup `json:"last,omitzero"`
	// Failure says why the last attempt has failed, on FailedNode. Both are empty after a success.
	Failure    string `json:"failure,omitempty"`
	FailedNode NodeID `json:"failed_node,omitempty"`
}

// LastBackup is the newest scheduled backup. The zero value means that there is none.
type LastBackup struct {
	Name  string `json:"name"`
	Time  int64  `json:"time"` // the point in time, in Unix milliseconds
	Bytes int64  `json:"bytes"`
}

// BackupReport is the result of a node's attempt at a scheduled backup. It has a backup and a failure if only the
// deletion of old backups has failed.
type BackupReport struct {
	Node    NodeID
	URL     string
	Made    LastBackup
	Failure string
}

// BackupNode returns the node that makes the scheduled backups, or "". It is the first node from Backups.Turn on, in
// the cyclic order of IDs, that has an in-sync replica. A failed node loses these, and so its turn.
func (m *Map) BackupNode() NodeID {
	return m.firstInSyncNode(func(id NodeID) bool { return id >= m.Backups.Turn })
}

// NextBackupNode returns the node that makes the backups after a failure of this one.
func (m *Map) NextBackupNode(failed NodeID) NodeID {
	return m.firstInSyncNode(func(id NodeID) bool { return id > failed })
}

// firstInSyncNode returns the lowest preferred ID among the nodes with an in-sync replica, or else their lowest ID.
func (m *Map) firstInSyncNode(isPreferred func(NodeID) bool) NodeID {
	var lowest, preferred NodeID
	for i := range m.Partitions {
		for _, r := range m.Partitions[i].Replicas {
			if lowest == "" || r.Node < lowest {
				lowest = r.Node
			}
			if isPreferred(r.Node) && (preferred == "" || r.Node < preferred) {
				preferred = r.Node
			}
		}
	}
	return cmp.Or(preferred, lowest)
}

// IsBackupOverdue reports whether the next scheduled backup is late by more than half an interval.
func (m *Map) IsBackupOverdue(now time.Time) bool {
	every := m.Settings.Backup.Interval()
	waited := now.Sub(time.UnixMilli(max(m.Backups.Since, m.Backups.Last.Time)))
	return every > 0 && waited > every+max(every/2, minBackupGrace)
}

package partition

import "time"

const (
	// MaxDeletions limits the deletions that a node reports at a time.
	MaxDeletions = 16
	// MaxDeletionText limits each text of a Deletion, in bytes.
	MaxDeletionText = 255
)

// Deletion is the sum of one caller's requests that have deleted the same range of keys through one node.
type Deletion struct {
	Caller  string // the caller's name, or its address if authorization is off
	Address string // the address of the last request, without the port
	// Command names a Redis command and its database. It is empty for the deletion of a prefix.
	Command string
	Prefix  []byte // a longer prefix is truncated

	Keys     int64 // this many keys had a value, and are known to be deleted
	Requests int64
	Failed   int64         // this many of the requests have failed, perhaps after they had deleted some keys
	Ago      time.Duration // the time since the start of the first request
	Took     time.Duration // the time from then to the end of the last request
}

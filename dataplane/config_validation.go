package dataplane

import (
	"errors"
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// minMaintenanceRate is the lowest rate, in bytes per second, at which a backup's pieces arrive within their timeout.
const minMaintenanceRate = 8 << 20

// Upper bounds that Config.Validate enforces.
const (
	maxDiskHeadroomPercent = 90
	maxColdReadsLimit      = 1024
)

// Validate reports all errors in a configuration to which WithDefaults has been applied. Each error begins with the
// name of the corresponding flag.
func (c Config) Validate() error {
	return errors.Join(slices.Concat(
		c.identityErrors(), c.networkErrors(), c.storageErrors(), c.limitErrors(), c.timingErrors())...)
}

// configErrors collects the results of checks. It may contain nil, which errors.Join ignores.
type configErrors []error

func (e *configErrors) addIf(bad bool, format string, args ...any) {
	if bad {
		*e = append(*e, fmt.Errorf(format, args...))
	}
}

// identityErrors checks the names of the node and of its data directory.
func (c *Config) identityErrors() (errs configErrors) {
	errs.addIf(c.NodeID == "", "id: not set")
	errs.addIf(c.NodeID != "" && !c.NodeID.IsValid(),
		"id %q: want at most %d letters, digits, '.', '_' and '-'", c.NodeID, partition.MaxNameSize)
	errs.addIf(len(c.Machine) > partition.MaxNameSize,
		"machine: got %d bytes, want at most %d", len(c.Machine), partition.MaxNameSize)
	errs.addIf(len(c.Zone) > partition.MaxNameSize,
		"zone: got %d bytes, want at most %d", len(c.Zone), partition.MaxNameSize)
	errs.addIf(c.DataDir == "", "data-dir: not set")
	return errs
}

// networkErrors checks the addresses, and the settings of the ports.
func (c *Config) networkErrors() (errs configErrors) {
	errs.addIf(len(c.Coordinators) == 0, "coordinators: not set; want the peer address of at least one")
	for _, addr := range c.Coordinators {
		if err := checkAddress(addr); err != nil {
			errs = append(errs, fmt.Errorf("coordinators: %w", err))
		}
	}

	return append(errs,
		checkAdvertised("http-addr", c.HTTPAddr, "advertise-http-addr", c.AdvertiseHTTPAddr),
		checkAdvertised("peer-addr", c.PeerAddr, "advertise-peer-addr", c.AdvertisePeerAddr),
		c.checkRedis(),
		c.Redis.Validate(),
		c.checkSecurity(),
		httpguard.ValidateOrigins(c.AllowedOrigins))
}

// storageErrors checks the sizes and rates that concern stored data.
func (c *Config) storageErrors() (errs configErrors) {
	errs.addIf(c.MemtableSize < 0, "memtable-size: %d is negative", c.MemtableSize)
	errs.addIf(c.WALRetention < 0, "wal-retention: %d is negative", c.WALRetention)
	errs.addIf(c.MaintenanceRate < minMaintenanceRate,
		"maintenance-rate: got %d, want at least %d", c.MaintenanceRate, minMaintenanceRate)
	errs.addIf(c.ExpiryRate < 0, "expiry-rate: %d is negative", c.ExpiryRate)
	errs.addIf(c.DiskHeadroom < 1 || c.DiskHeadroom > maxDiskHeadroomPercent,
		"disk-headroom: got %d, want 1 to %d", c.DiskHeadroom, maxDiskHeadroomPercent)
	errs.addIf(c.QuarantineLimit < 0, "quarantine-limit: %d is negative", c.QuarantineLimit)
	errs.addIf(c.WatchHistory < MinWatchHistory,
		"watch-history: got %d, want at least %d", c.WatchHistory, MinWatchHistory)
	errs.addIf(c.DiskReserve < 0, "disk-reserve: %d is negative", c.DiskReserve)
	errs.addIf(c.DiskResume < c.DiskReserve,
		"disk-resume: got %d, want at least disk-reserve, %d", c.DiskResume, c.DiskReserve)
	return errs
}

// limitErrors checks the limits of requests, and of the resources that serve them.
func (c *Config) limitErrors() (errs configErrors) {
	if err := c.Limits.Validate(); err != nil {
		errs = append(errs, fmt.Errorf("limits: %w", err))
	}
	errs.addIf(c.Limits.MaxValueBytes > peer.MaxValue,
		"limits: got values of %d bytes, want at most %d", c.Limits.MaxValueBytes, peer.MaxValue)
	errs.addIf(c.MaxColdReads < 1 || c.MaxColdReads > maxColdReadsLimit,
		"max-cold-reads: got %d, want 1 to %d", c.MaxColdReads, maxColdReadsLimit)
	errs.addIf(c.InboxBytes < 2*c.Limits.MaxValueBytes,
		"inbox-memory: got %d, want at least two values of the largest size, %d",
		c.InboxBytes, 2*c.Limits.MaxValueBytes)
	errs.addIf(c.Executors < 1 || c.Executors > replica.ExecutorGroups,
		"executors: got %d, want 1 to %d", c.Executors, replica.ExecutorGroups)
	return errs
}

// timingErrors checks the durations on which leases depend.
func (c *Config) timingErrors() (errs configErrors) {
	// A promise must outlast the lease even if its clock runs 10 % fast and the primary's clock 10 % slow.
	errs.addIf(c.Timings.Promise*9 < c.Timings.Lease*11,
		"timings: got a promise of %v, want at least 11/9 of the lease of %v", c.Timings.Promise, c.Timings.Lease)
	errs.addIf(c.Timings.BeaconInterval <= 0 || c.Timings.BeaconInterval*2 > c.Timings.Lease,
		"timings: got a beacon interval of %v, want at most half of the lease of %v",
		c.Timings.BeaconInterval, c.Timings.Lease)
	return errs
}

// checkSecurity returns an error if the certificates belong to another process, or if there are none
// and other machines can reach the node.
func (c *Config) checkSecurity() error {
	if c.Certificates != nil {
		if err := c.Certificates.CheckOwner(certs.Node, string(c.NodeID)); err != nil {
			return fmt.Errorf("certs-dir: %w", err)
		}
	}

	exposed := []string{c.HTTPAddr, c.AdvertiseHTTPAddr, c.RedisAddr, c.RedisClusterAddr, c.AdvertiseRedisClusterAddr}
	if transport.ReachesOtherMachines(c.Network) {
		exposed = append(exposed, c.PeerAddr, c.AdvertisePeerAddr)
	}
	return transport.CheckExposure(c.Certificates, c.Insecure, exposed...)
}

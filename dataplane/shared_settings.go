package dataplane

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

// sharedSettings returns the flags that "holdfast status" compares between nodes. It leaves out addresses, and the
// sizes and rates that depend on the machine.
func (c *Config) sharedSettings() map[string]string {
	origins := strings.Join(slices.Sorted(slices.Values(c.AllowedOrigins)), ",")
	return map[string]string{
		"zone":                   describePresence(c.Zone != ""),
		"redis-addr":             describePresence(c.RedisAddr != ""),
		"redis-disable-flush":    describePresence(c.Redis.DisableFlush),
		"redis-atomic-multi-key": describePresence(c.Redis.AtomicMultiKey),
		"redis-max-keys":         strconv.Itoa(c.Redis.MaxKeys),
		"redis-timeout":          c.Redis.Timeout.String(),
		"http-idle-timeout":      c.Limits.IdleTimeout.String(),
		"allowed-origins":        cmp.Or(origins, notSet),
		"audit-log":              describePresence(c.Authorization.AuditLog != ""),
		"trusted-proxies":        describePresence(len(c.Authorization.TrustedProxies) > 0),
		"rbac-policy-timeout":    c.Authorization.PolicyTimeout.String(),
		"hash-check-interval":    c.Timings.HashCheckInterval.String(),
		"slow-replica-after":     max(0, c.Timings.SlowReplicaAfter).String(),
	}
}

const notSet = "not set"

// describePresence describes a flag of which nodes compare only whether it is set, and not its value.
func describePresence(isSet bool) string {
	if isSet {
		return "set"
	}
	return notSet
}

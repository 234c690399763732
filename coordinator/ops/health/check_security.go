package health

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"slices"

	"github.com/dustin/go-humanize/english"

	"github.com/holdfast-io/holdfast/coordinator/access/credential"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/shellword"
)

type serverCertificate struct {
	role     certs.Role
	id, addr string
	certs.Validity
}

// reportedCertificates returns the certificates of the servers that have responded, and those of their CAs.
func reportedCertificates(v *view) (servers []serverCertificate, authorities []certs.Validity) {
	authorities = []certs.Validity{v.certificates.CAValidity()}
	for _, c := range v.Cluster.Coordinators {
		if r := v.coordinators[c.ID].value; r != nil {
			authorities = append(authorities, r.Certificates.CAValidity())
			servers = append(servers, serverCertificate{
				role: certs.Coordinator, id: c.ID, addr: c.HTTPAddr, Validity: r.Certificates.OwnValidity(),
			})
		}
	}

	for _, n := range v.nodes {
		if r := n.report; r != nil {
			expiry := r.Certificates
			authorities = append(authorities, expiry.CAValidity())
			servers = append(servers, serverCertificate{
				role: certs.Node, id: string(n.ID), addr: n.HTTPAddr, Validity: expiry.OwnValidity(),
			})
		}
	}
	return servers, authorities
}

// checkCertificates reports the CAs and the servers' certificates that expire soon.
func checkCertificates(v *view) (found findings) {
	servers, authorities := reportedCertificates(v)
	expiring := slices.DeleteFunc(servers, func(c serverCertificate) bool {
		// A certificate that expires with its CA needs a new CA first.
		endsWithCA := slices.ContainsFunc(authorities, func(ca certs.Validity) bool { return ca.Until.Equal(c.Until) })
		return endsWithCA || c.StageAt(v.now) == certs.StageValid
	})

	if ca := certs.MostUrgent(v.now, authorities...); ca.StageAt(v.now) != certs.StageValid {
		f := certificateFinding(v, "The certificate authority", ca)
		f.Detail = "It is in `ca.crt`. `holdfast cert list --certs-dir DIR` shows the certificates of a server."
		f.ToDo = "Create the next one: `holdfast cert create-ca --certs-dir ca2 --cluster-name NAME`. " +
			"Add it to every `ca.crt`, replace all certificates, and then take the old one out."
		f.Risk = "When it expires, no server and no client with one of its certificates can connect."
		found = append(found, f)
	}

	if len(expiring) > 0 {
		slices.SortStableFunc(expiring, func(a, b serverCertificate) int {
			return certs.CompareUrgency(a.Validity, b.Validity, v.now)
		})
		first := expiring[0]
		host, _, _ := net.SplitHostPort(first.addr)
		f := certificateFinding(v, fmt.Sprintf("The certificate of %s %s", first.role, first.id), first.Validity)
		f.Detail = each(expiring, func(c serverCertificate) string {
			return fmt.Sprintf("The certificate of %s %s is valid until %s.",
				c.role, c.id, c.Until.UTC().Format("2006-01-02 15:04 UTC"))
		})
		f.ToDo = fmt.Sprintf("Create new ones, on the computer with the CA's key: `holdfast bundle create NAME --renew`, "+
			"and install them as it says. "+
			"For a server without a bundle, "+
			"run `holdfast cert create-%s %s %s --certs-dir %[2]s --ca-key ca/ca.key --overwrite`, "+
			"and copy the files into its `--certs-dir`. "+
			"A server reads them within 10 s, without a restart.", first.role, first.id, shellword.Quote(host))
		f.Risk = "When a certificate expires, its server loses all connections."

		for _, c := range expiring {
			if c.role == certs.Node {
				f.Nodes = append(f.Nodes, partition.NodeID(c.id))
			}
		}
		found = append(found, f)
	}
	return found
}

// certificateFinding returns the parts that the findings about CAs and about servers share.
func certificateFinding(v *view, subject string, validity certs.Validity) status.Finding {
	f := status.Finding{
		Code:     "certificate-expiring",
		Severity: status.Info,
		Title:    fmt.Sprintf("%s %s.", subject, expiryText(validity.Until, v.now)),
		Wait:     "Holdfast does not renew certificates by itself.",
		Runbook:  "A certificate expires soon",
	}
	if validity.StageAt(v.now) >= certs.StageImminent {
		f.Severity = status.Warning
	}
	return f
}

// These are the percentages of the RBAC policy's size limit that cause a note and a warning.
const (
	policyNotePercent    = 75
	policyWarningPercent = 90
)

func checkRBACPolicy(v *view) findings {
	percent := v.report.RBACPolicyPercent
	if percent < policyNotePercent {
		return nil
	}

	f := status.Finding{
		Code:     "rbac-policy-nearly-full",
		Severity: status.Info,
		Runbook:  "The RBAC policy is nearly full",
		Title:    fmt.Sprintf("The RBAC policy has reached %d %% of its size limit.", percent),
		Detail:   "Users, roles, revoked certificates and valid tokens count towards the limit.",
		ToDo:     "Find unused tokens with `holdfast token list`, and revoke them. Give new tokens a `--ttl`.",
		Wait:     "Only tokens that expire free their space.",
		Risk:     "A full policy rejects new users, tokens and roles.",
	}

	if percent >= policyWarningPercent {
		f.Severity = status.Warning
	}
	if percent > 100 {
		f.Risk = sentences(f.Risk, "The reserve for revocations is in use, so they may be rejected too.")
	}
	return findings{f}
}

// checkRBACPolicyChanges reports that the leader rejects changes of the RBAC policy because too many nodes are absent.
// The findings about a missing leader and a frozen map name that effect themselves.
func checkRBACPolicyChanges(v *view) findings {
	if v.report.RBACPolicyBlocked == "" || !v.hasLeaderReport() || !v.canChangeMap() {
		return nil
	}

	return findings{{
		Code:     "rbac-policy-blocked",
		Severity: status.Warning,
		Runbook:  "The RBAC policy cannot be changed",
		Title:    "Users, tokens and roles cannot be changed.",
		Detail:   sentence("The leader rejects changes: " + v.report.RBACPolicyBlocked),
		ToDo:     "Start the nodes that are down. If they will not return, remove them as the runbook says.",
		Wait:     "Changes work again as soon as enough nodes are connected.",
		Risk:     "No token or certificate can be revoked, and new keys of an issuer are not adopted.",
	}}
}

// checkCredentials reports the tokens and client certificates that are in use and expire soon, or have expired.
func checkCredentials(v *view) findings {
	var all []credential.Use
	for _, r := range reportsOf(v.coordinators) {
		all = append(all, r.Credentials...)
	}
	for _, r := range v.nodeResponses {
		if r.value != nil {
			all = append(all, r.value.Credentials...)
		}
	}

	now := v.clusterTime()
	all = slices.DeleteFunc(all, func(c credential.Use) bool {
		return c.Urgency(now) == certs.StageValid
	})
	urgent := credential.Rank(all, now)
	if len(urgent) == 0 {
		return nil
	}

	describe := func(c credential.Use) string {
		name := "The certificate of " + c.Subject
		if c.Role != "" {
			name = fmt.Sprintf("The credential %s of role %s", c.Subject, c.Role)
		}
		idle := duration(now.Sub(c.LastUsed))
		return fmt.Sprintf("%s %s, and was last used %s ago.", name, expiryText(c.Until, now), idle)
	}
	first := urgent[0]
	f := status.Finding{
		Code:    "credential-expiring",
		Runbook: "A token or client certificate expires",
		Title:   fmt.Sprintf("Clients use %s, which %s.", first.Subject, expiryText(first.Until, now)),
		Detail:  each(urgent, describe),
		ToDo: "Give these clients a new token from `holdfast token create --role ROLE --ttl 90d`, " +
			"or a new certificate. Then revoke the old credential, for example with `holdfast token revoke ID`.",
		Wait: "Holdfast does not renew tokens or certificates by itself.",
		Risk: "Every request with an expired credential is denied.",
	}

	switch first.Urgency(now) {
	case certs.StageExpired:
		f.Severity = status.Critical
		f.Title = fmt.Sprintf("Requests are denied, because %s %s.",
			first.Subject, expiryText(first.Until, now))
	case certs.StageImminent:
		f.Severity = status.Warning
	default:
		f.Severity = status.Info
	}
	return findings{f}
}

const issuerRunbook = "The keys of an issuer are out of date"

func checkKeyRefreshes(v *view) findings {
	failures := v.report.RefreshFailures
	if len(failures) == 0 {
		return nil
	}

	describe := func(f RefreshFailure) string { return fmt.Sprintf("Issuer %s: %s.", f.Issuer, f.Error) }
	return findings{{
		Code:     "issuer-refresh-failed",
		Severity: status.Warning,
		Runbook:  issuerRunbook,
		Title:    fmt.Sprintf("The keys of issuer %s cannot be refreshed.", failures[0].Issuer),
		Detail:   each(failures, describe),
		ToDo:     "Check that the coordinators can reach the URL that `holdfast issuer list` shows.",
		Wait:     "The leader keeps retrying, and the old keys remain valid meanwhile.",
		Risk:     "Tokens signed with a new key are rejected, and a withdrawn key is still accepted.",
	}}
}

// unknownKeys counts, by issuer, the tokens that the nodes recently rejected because of an unknown key.
func (f *facts) unknownKeys() map[string]int64 {
	counts := map[string]int64{}
	for _, r := range f.nodeResponses {
		if r.value == nil {
			continue
		}
		for issuer, tokens := range r.value.UnknownKeys {
			counts[issuer] += tokens
		}
	}
	return counts
}

// checkUnknownKeys returns only a note, because anyone can send such a token.
func checkUnknownKeys(v *view) findings {
	counts := v.unknownKeys()
	if len(counts) == 0 {
		return nil
	}

	describe := func(issuer string) string {
		return fmt.Sprintf("Rejected requests for issuer %.255q: %d.", issuer, counts[issuer])
	}
	return findings{{
		Code:     "issuer-key-unknown",
		Severity: status.Info,
		Runbook:  issuerRunbook,
		Title:    "Clients send tokens that are signed with an unknown key.",
		Detail:   each(slices.Sorted(maps.Keys(counts)), describe),
		ToDo:     "Compare the provider's keys with those in `holdfast issuer list`.",
		Wait:     "Keys from a URL are refreshed automatically, but keys from a file are not.",
		Risk:     "If the tokens are genuine, their users cannot sign in.",
	}}
}

// checkInsecureServers finds the servers without TLS that other machines can reach. Only --insecure allows that. If
// this server uses TLS, so do all others, because they could not connect to each other otherwise.
func checkInsecureServers(v *view) findings {
	var servers []string
	security := v.Cluster.Security
	isPublic := func(addr string) bool { return addr != "" && !transport.IsLoopback(addr) }
	add := func(name string, addrs ...string) {
		isExposed := security != mapjson.SecurityTLS && slices.ContainsFunc(addrs, isPublic)
		if isExposed || (security == mapjson.SecurityNone && name == v.self) {
			servers = append(servers, name)
		}
	}

	for _, c := range v.Cluster.Coordinators {
		add(cmp.Or(c.ID, c.PeerAddr), c.HTTPAddr, c.PeerAddr)
	}
	for _, n := range v.nodes {
		add(string(n.ID), n.HTTPAddr, n.PeerAddr, n.Services["redis-cluster"])
	}

	if len(servers) > 0 {
		return findings{{
			Code:     "insecure",
			Severity: status.Info,
			Title:    "Servers run without TLS and authorization.",
			Detail: fmt.Sprintf("%s %s started with `--insecure`.",
				list(servers), english.PluralWord(len(servers), "was", "were")),
			ToDo: "Create certificates with `holdfast cert`, and start all servers with `--certs-dir`.",
			Risk: "Every machine that reaches their ports can read and change all data.",
		}}
	}
	return nil
}

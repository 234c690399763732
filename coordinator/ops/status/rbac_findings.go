package status

import (
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// These are the percentages of the RBAC policy's size limit that cause a note and a warning.
const (
	policyNotePercent    = 75
	policyWarningPercent = 90
)

// checkRBACPolicy reports an RBAC policy that approaches its size limit.
func (d *diagnosis) checkRBACPolicy() {
	percent := d.report.RBACPolicyPercent
	if percent < policyNotePercent {
		return
	}

	f := Finding{
		Code:     "rbac-policy-nearly-full",
		Severity: Info,
		Runbook:  "The RBAC policy is nearly full",
		Title:    fmt.Sprintf("The RBAC policy has reached %d %% of its size limit.", percent),
		Detail:   "Users, roles, revoked certificates and valid tokens count towards the limit.",
		ToDo:     "Find unused tokens with `holdfast token list`, and revoke them. Give new tokens a `--ttl`.",
		Wait:     "Only tokens that expire free their space.",
		Risk:     "A full policy rejects new users, tokens and roles.",
	}

	if percent >= policyWarningPercent {
		f.Severity = Warning
	}
	if percent > 100 {
		f.Risk = sentences(f.Risk, "The reserve for revocations is in use, so they may be rejected too.")
	}
	d.add(f)
}

// urgentCredentials returns the credentials of clients that any server reports as expiring, the most urgent first.
func (d *diagnosis) urgentCredentials() []httpaccess.Credential {
	var all []httpaccess.Credential
	for _, r := range reportsOf(d.coordinators) {
		all = append(all, r.Credentials...)
	}
	for _, r := range d.nodes {
		if r.value != nil {
			all = append(all, r.value.Credentials...)
		}
	}

	all = slices.DeleteFunc(all, func(c httpaccess.Credential) bool {
		return c.Urgency(d.clusterTime()) == certs.StageValid
	})
	return httpaccess.RankCredentials(all, d.clusterTime())
}

// checkCredentials reports the tokens and client certificates that are in use and expire soon, or have expired.
func (d *diagnosis) checkCredentials() {
	urgent := d.urgentCredentials()
	if len(urgent) == 0 {
		return
	}

	first := urgent[0]
	f := Finding{
		Code:    "credential-expiring",
		Runbook: "A token or client certificate expires",
		Title:   fmt.Sprintf("Clients use %s, which %s.", first.Subject, expiryText(first.Until, d.clusterTime())),
		Detail:  each(urgent, d.describeCredential),
		ToDo: "Give these clients a new token from `holdfast token create --role ROLE --ttl 90d`, " +
			"or a new certificate. Then revoke the old credential, for example with `holdfast token revoke ID`.",
		Wait: "Holdfast does not renew tokens or certificates by itself.",
		Risk: "Every request with an expired credential is denied.",
	}

	switch first.Urgency(d.clusterTime()) {
	case certs.StageExpired:
		f.Severity = Critical
		f.Title = fmt.Sprintf("Requests are denied, because %s %s.",
			first.Subject, expiryText(first.Until, d.clusterTime()))
	case certs.StageImminent:
		f.Severity = Warning
	default:
		f.Severity = Info
	}
	d.add(f)
}

func (d *diagnosis) describeCredential(c httpaccess.Credential) string {
	name := "The certificate of " + c.Subject
	if c.Role != "" {
		name = fmt.Sprintf("The credential %s of role %s", c.Subject, c.Role)
	}
	idle := duration(d.clusterTime().Sub(c.LastUsed))
	return fmt.Sprintf("%s %s, and was last used %s ago.", name, expiryText(c.Until, d.clusterTime()), idle)
}

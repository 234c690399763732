package status

import "fmt"

// An RBAC policy is a note from policyNotePercent of its size limit on, and a warning from policyWarningPercent.
const (
	policyNotePercent    = 75
	policyWarningPercent = 90
)

func (d *diagnosis) checkRBACPolicy() {
	percent := d.report.RBACPolicyPercent
	if percent < policyNotePercent {
		return
	}

	f := Finding{
		Code: "rbac-policy-nearly-full", Severity: Info, Runbook: "The RBAC policy is nearly full",
		Title:  fmt.Sprintf("The RBAC policy has reached %d %% of its size limit.", percent),
		Detail: "Users, roles, revoked certificates and valid tokens count towards the limit.",
		ToDo:   "Find unused tokens with `holdfast token list`, and revoke them. Give new tokens a `--ttl`.",
		Wait:   "Only tokens that expire free their space.",
		Risk:   "A full policy rejects new users, tokens and roles.",
	}
	if percent >= policyWarningPercent {
		f.Severity = Warning
	}
	if percent > 100 {
		f.Risk = sentences(f.Risk, "The reserve for revocations is in use, so they may be rejected too.")
	}
	d.add(f)
}

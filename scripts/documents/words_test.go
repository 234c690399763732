package documents

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// bannedWords are words that readers stumble over, and names that have a standard term.
// They are looked for in code, comments, texts and documents, whatever their case. Commas separate
// patterns. Each begins with plain text, because package regexp finds that twenty times faster.
var bannedWords = []struct{ pattern, instead string }{
	{`somebody, someone, nobody, anybody, everybody`, "name the actor: the primary, a secondary, the client"},
	{`for want of`, "because ... is missing"},
	{`of which`, "whose, that have, or a second sentence"},
	{`is told of`, "learns, or receives"},
	{`who (leaves|comes|waits|asks|leads)`, "name the actor"},
	{`takes? office, in office`, "becomes primary"},
	{`heirs?`, "successor"},
	{`leavers?`, "outgoing replica"},
	{`comers?`, "incoming replica"},
	{`boots?`, "incarnation"},
	{`lanes?`, "executor group"},
	{`dut(y|ies)`, "membership"},
	{`condemned?`, "quarantined"},
	{`set aside, put aside, puts aside`, "quarantine"},
	{`fail-overs?`, "failover"},
	{`take-overs?`, "takeover"},
	{`hand-overs?`, "handover"},
	{`look-ups?`, "lookup"},
	{`back-off`, "backoff"},
	{`back-pressure`, "backpressure"},
	{`welcome`, "verifyHandshake"},
	{`atOnceEach, mostOnceEach`, "MaxConcurrentMovesPerNode"},
	{`becomeWaiting, takeOffice, goOn, unbar`, "startTakeover, becomePrimary, continueAsPrimary, unblockCommits"},
	{`inWords`, "explain"},
	{`askers?`, "caller"},
	{`gets its breath`, "recovers"},
	{`shared log, file of the log, log intervals?`, "WAL, WAL segment"},
	{`unanswered, answering, no answer, not answer`, "response, reply"},
	{`refusals?, refusing, refuses? to`, "reject, deny, error"},
	{`repetitions?, repeated (request|write|command)s?, try again`, "retry"},
	{`programs?`, "binary, process, application"},
	{`mend(s|ed)?, defects?`, "fix, bug"},
	{`way back`, "rollback"},
	{`judg(e|es|ed|ement)`, "authorize, evaluate"},
	{`access tables?, rights`, "RBAC policy, permissions"},
	{`found(ers?|ing|ed|s)`, "bootstrap"},
	{`steady clock`, "monotonic clock"},
	{`name servers?, processor time`, "DNS server, CPU time"},
	{`for good, for ever, anew`, "permanently, forever, again"},
}

// Only the changelog and the errors for old names mention the commands that were renamed or removed. HTTP routes
// have kept their names.
func TestNoOldCommands(t *testing.T) {
	t.Parallel()
	old := regexp.MustCompile(`holdfast (plan|pause|resume|throttle|salvage|fork|unsafe-recover|recover-map|accept-start|new-lineage|coordinators mark-restored)\b`)
	for _, path := range sourceFiles(t, ".js", ".json") {
		if path == "CHANGELOG.md" || strings.Contains(path, "old_names") {
			continue
		}
		text, err := os.ReadFile(filepath.Join(root, path))
		if err != nil {
			t.Fatal(err)
		}
		for _, found := range old.FindAll(text, -1) {
			t.Errorf("%s mentions %q; cmd/holdfast/old_names.go has the new name", path, found)
		}
	}
}

func TestNoBannedWords(t *testing.T) {
	t.Parallel()
	instead := map[*regexp.Regexp]string{}
	for _, w := range bannedWords {
		for pattern := range strings.SplitSeq(strings.ToLower(w.pattern), ", ") {
			instead[regexp.MustCompile(pattern+`\b`)] = w.instead
		}
	}
	inWord := regexp.MustCompile(`\w`)
	for _, path := range sourceFiles(t) {
		if strings.HasSuffix(path, "words_test.go") {
			continue
		}
		text, err := os.ReadFile(filepath.Join(root, path))
		if err != nil {
			t.Fatal(err)
		}
		lower := strings.ToLower(strings.ReplaceAll(string(text), "http.NoBody", "")) // a name of the standard library
		for banned, better := range instead {
			for _, at := range banned.FindAllStringIndex(lower, -1) {
				if before := lower[:at[0]]; !inWord.MatchString(before[max(0, len(before)-1):]) {
					t.Errorf("%s:%d: %q; better: %s", path, strings.Count(before, "\n")+1, lower[at[0]:at[1]], better)
				}
			}
		}
	}
}

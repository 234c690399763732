package redis

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
)

// The request log describes commands rather than the operations that they become, because one operation may carry the
// commands of several clients. Apart from keys, it contains no arguments, which may be values or passwords.

func (c *conn) logLine(line *request.LogLine) {
	from := request.Origin{Protocol: "redis", Caller: c.client.session.Name(), Addr: c.client.addr}
	c.server.requests.LogRequest(from, line)
}

// logDispatched logs a command that becomes no job with keys, because it has none or was rejected. cmd is nil if the
// command is unknown.
func (c *conn) logDispatched(cmd *command, args [][]byte, err error) {
	if cmd == nil {
		c.logLine(&request.LogLine{Operation: "unknown", Outcome: request.OutcomeRejected.String()})
		return
	}
	if err == nil {
		if cmd.plan == nil && cmd.name != "exec" { // its reply may not be known yet
			c.logLine(&request.LogLine{Operation: cmd.name})
		}
		return
	}

	line := request.LogLine{Operation: cmd.name, Outcome: request.OutcomeOf(err).String()}
	if isMoved(err) {
		line.Outcome = "moved"
	}
	var keys [][]byte
	if cmd.plan != nil {
		keys, _ = cmd.storedKeys(c.nextDatabase(), args) // invalid keys are left out
	}
	c.logKeys(line, keys, func(*request.LogLine) {})
}

// logJob logs a job whose reply is complete.
func (c *conn) logJob(a *attempt) {
	j := a.job
	if j.name == "" { // logDispatched has logged the command
		return
	}

	outcome := request.OutcomeOf(a.err)
	switch {
	case a.err != nil:
	case a.reply.IsError():
		outcome = request.OutcomeRejected
	case j.isWatched && !a.reply.IsAggregate(): // EXEC replies with null if a watched key has changed
		outcome = request.OutcomePrecondition
	}

	requests := c.server.requests
	setServer := func(line *request.LogLine) {
		switch {
		case a.err != nil:
		case j.isRead() && a.call.HasReadLocally(line.Key):
			line.ServedBy = c.server.backend.Self()
		default:
			line.ServedBy = requests.PrimaryOf(line.Key)
		}
	}

	line := request.LogLine{Operation: j.name, Outcome: outcome.String()}
	if j.exec == nil {
		c.logKeys(line, j.keys, setServer)
		return
	}

	c.logLine(&line)
	line.Within = j.name
	for i := range j.exec.plans {
		if p := &j.exec.plans[i]; len(p.keys) > 0 {
			line.Operation = p.name
			c.logKeys(line, p.keys, setServer)
		}
	}
}

// logKeys writes the line once for each key, after complete has changed it. Without keys, it writes the line as it is.
func (c *conn) logKeys(line request.LogLine, keys [][]byte, complete func(*request.LogLine)) {
	if len(keys) == 0 {
		c.logLine(&line)
	}
	for _, key := range keys {
		line.Key = string(key)
		complete(&line)
		c.logLine(&line)
	}
}

// logLocalGet logs a GET that this node's replica has served without a job.
func (c *conn) logLocalGet(key []byte) {
	c.logLine(&request.LogLine{
		Operation: "get",
		Key:       string(key),
		ServedBy:  c.server.backend.Self(),
		Outcome:   request.OutcomeOK.String(),
	})
}

package redis

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/partition/database"
)

// maxNameBytes limits the name of a client or of its library, in bytes.
const maxNameBytes = 256

// maxClientLineBytes is an upper bound for a line of CLIENT LIST, in bytes.
const maxClientLineBytes = 3*maxNameBytes + 512

const errNoAuth replyError = "NOAUTH Authentication required."

// client describes the user of a connection. Other connections call only describe.
type client struct {
	conn        *conn
	id          int64
	addr        string
	connectedAt time.Time
	session     *httpaccess.Session     // nil without authorization, and until the caller is known
	isRevoked   bool                    // the credential was revoked or expired at the last command
	lastCommand atomic.Pointer[command] // nil before the first command

	// mu guards the fields below. Only the connection's goroutine changes them, so it may read them without the lock.
	mu                            sync.Mutex
	name, library, libraryVersion string
	user                          string
	version                       resp.Version
	database                      database.Number
}

func (cl *client) init(c *conn) {
	cl.conn = c
	cl.addr = c.socket.RemoteAddr().String()
	cl.connectedAt = time.Now()
	cl.version = c.output.Version
}

func (s *Server) requiresAuth() bool { return s.requests.Authorizer != nil }

// isTrusted reports whether the client may send large commands, and stay idle.
func (cl *client) isTrusted() bool {
	hasSession := cl.session != nil && !cl.isRevoked
	return hasSession || !cl.conn.server.requiresAuth() || cl.conn.guard.Certificate() != nil
}

// begin records the start of a command, and checks the caller's credentials against the newest RBAC policy.
func (cl *client) begin(cmd *command) error {
	cl.lastCommand.Store(cmd)
	if err := cl.conn.guard.Err(); err != nil {
		cl.conn.isClosing = true
		return replyError("NOAUTH your certificate is not valid any more: " + err.Error())
	}

	if cmd.flags&noAuth != 0 || !cl.conn.server.requiresAuth() {
		return nil
	}
	if err := cl.identify(cmd.name); err != nil {
		return err
	}
	if cl.session.IsSubject() && !cmd.isOpenToSubjects() {
		return denied(cl.session.Check((*access.Caller).CheckNotSubject))
	}
	return nil
}

// identify renews the caller's session. If there is none, it tries to open one without a token, because a client with
// a certificate need not send AUTH.
func (cl *client) identify(command string) error {
	if cl.session != nil {
		cl.session.SetCommand(command)
		err := denied(cl.session.Renew())
		cl.isRevoked = request.KindOf(err) == request.KindUnauthenticated
		return err
	}

	err := cl.open(httpaccess.Client{})
	if errors.Is(err, httpaccess.ErrNoCredential) {
		return errNoAuth
	}
	if err != nil {
		return denied(err)
	}

	cl.session.SetCommand(command)
	return nil
}

// open authenticates the caller by token or certificate. After an error, the previous session remains in effect.
func (cl *client) open(who httpaccess.Client) error {
	s := cl.conn.server
	who.Addr = cl.addr
	who.Protocol = "redis"
	who.Certificate = cl.conn.guard.Certificate()
	session, err := s.requests.Authorizer.Open(s.ctx, who)
	if err != nil {
		return err
	}
	if session.IsSubject() && cl.conn.port == ClusterPort {
		return errSubjectAtClusterPort
	}

	cl.conn.guard.MarkAuthenticated()
	if session.IsSubject() && !cl.conn.guard.PinUser() {
		cl.conn.isClosing = true
		return errTooManyClients
	}

	cl.conn.ctx = session.WithShare(s.ctx)
	cl.session = session
	cl.isRevoked = false
	cl.update(func() { cl.user = session.Name() })
	return nil
}

// authenticate treats a password as a token. When authorization is off, every password is accepted.
func (cl *client) authenticate(password []byte) error {
	err := cl.open(httpaccess.Client{Token: string(password), HasToken: true})
	if errors.Is(err, errSubjectAtClusterPort) || errors.Is(err, errTooManyClients) {
		return err
	}
	if request.KindOf(denied(err)) == request.KindUnauthenticated {
		return replyError("WRONGPASS the password must be a token: " + err.Error())
	}
	return denied(err)
}

// update changes the fields that other connections read in describe.
func (cl *client) update(change func()) {
	cl.mu.Lock()
	defer cl.mu.Unlock()
	change()
}

func (cl *client) setVersion(v resp.Version) {
	cl.conn.output.Version = v
	cl.update(func() { cl.version = v })
}

// describe returns the line of CLIENT LIST.
func (cl *client) describe() string {
	last := "NULL"
	if cmd := cl.lastCommand.Load(); cmd != nil {
		last = cmd.name
	}
	age := int(time.Since(cl.connectedAt).Seconds())

	cl.mu.Lock()
	defer cl.mu.Unlock()
	return fmt.Sprintf(
		"id=%d addr=%s laddr=%s name=%s age=%d flags=N db=%d sub=0 psub=0 "+
			"cmd=%s user=%s resp=%d lib-name=%s lib-ver=%s\n",
		cl.id, cl.addr, cl.conn.socket.LocalAddr(), cl.name, age, cl.database,
		last, cmp.Or(cl.user, "default"), cl.version, cl.library, cl.libraryVersion)
}

// checkName rejects a name that would break the lines of CLIENT LIST.
func checkName(what string, name []byte) error {
	if len(name) > maxNameBytes {
		return overLimit(fmt.Sprintf("%s cannot have more than %d bytes.", what, maxNameBytes))
	}
	if slices.ContainsFunc(name, func(c byte) bool { return c < '!' || c > '~' }) {
		return replyError("ERR " + what + " cannot contain spaces, newlines or special characters.")
	}
	return nil
}

// auth serves AUTH [username] password. The username is ignored, because the token identifies the caller.
func (c *conn) auth(args [][]byte) resp.Reply {
	if len(args) > 3 {
		return errSyntax.reply()
	}
	if err := c.client.authenticate(args[len(args)-1]); err != nil {
		return c.errorReplyWithoutMoved(err)
	}
	return resp.OK
}

func (c *conn) hello(args [][]byte) resp.Reply {
	if err := c.client.greet(args[1:]); err != nil {
		return c.errorReplyWithoutMoved(err)
	}

	return resp.Map(
		resp.Text("server"), resp.Text("redis"),
		resp.Text("version"), resp.Text(redisVersion),
		resp.Text("proto"), resp.Int(int(c.output.Version)),
		resp.Text("id"), resp.Int(c.client.id),
		resp.Text("mode"), resp.Text(c.mode()),
		resp.Text("role"), resp.Text("master"),
		resp.Text("modules"), resp.Array(),
	)
}

// helloOptions are the arguments of HELLO. password and name are nil if they were not given.
type helloOptions struct {
	version        resp.Version
	password, name []byte
}

// parseHelloOptions parses [version [AUTH username password] [SETNAME name]].
func parseHelloOptions(args [][]byte, current resp.Version) (helloOptions, error) {
	version := int64(current)
	if len(args) > 0 {
		var ok bool
		if version, ok = resp.ParseInt(args[0]); !ok {
			return helloOptions{}, replyError("ERR Protocol version is not an integer or out of range")
		}
		args = args[1:]
	}
	if version != 2 && version != 3 {
		return helloOptions{}, replyError("NOPROTO unsupported protocol version")
	}

	options := helloOptions{version: resp.Version(version)}
	for len(args) > 0 {
		switch {
		case is(args[0], "auth") && len(args) >= 3:
			options.password = args[2]
			args = args[3:]
		case is(args[0], "setname") && len(args) >= 2:
			options.name = args[1]
			args = args[2:]
		default:
			return helloOptions{}, replyError(fmt.Sprintf("ERR Syntax error in HELLO option '%.128s'", args[0]))
		}
	}
	return options, checkName("Client names", options.name)
}

// greet applies the arguments of HELLO. After an error nothing has changed.
func (cl *client) greet(args [][]byte) error {
	options, err := parseHelloOptions(args, cl.conn.output.Version)
	if err != nil {
		return err
	}

	switch {
	case options.password != nil:
		err = cl.authenticate(options.password)
	case cl.conn.server.requiresAuth():
		err = cl.identify("hello")
	}
	if err != nil {
		return err
	}

	cl.setVersion(options.version)
	if options.name != nil {
		cl.update(func() { cl.name = string(options.name) })
	}
	return nil
}

func (c *conn) reset([][]byte) resp.Reply {
	c.hasFailedSelect = false
	c.multi = multi{}
	c.client.session = nil
	c.ctx = c.server.ctx
	c.client.setVersion(2) // a new connection speaks RESP2
	c.client.update(func() {
		c.client.name = ""
		c.client.user = ""
		c.client.database = 0
	})
	return resp.Status("RESET")
}

func (c *conn) quit([][]byte) resp.Reply {
	c.isClosing = true
	return resp.OK
}

func (c *conn) clientSetName(args [][]byte) resp.Reply {
	if err := checkName("Client names", args[2]); err != nil {
		return c.errorReplyWithoutMoved(err)
	}
	c.client.update(func() { c.client.name = string(args[2]) })
	return resp.OK
}

func (c *conn) clientGetName([][]byte) resp.Reply {
	if c.client.name == "" {
		return resp.Null
	}
	return resp.Text(c.client.name)
}

func (c *conn) clientSetInfo(args [][]byte) resp.Reply {
	var field *string
	switch {
	case is(args[2], "lib-name"):
		field = &c.client.library
	case is(args[2], "lib-ver"):
		field = &c.client.libraryVersion
	default:
		return resp.Error(fmt.Sprintf("ERR Unrecognized option '%.128s'", args[2]))
	}

	if err := checkName(string(args[2]), args[3]); err != nil {
		return c.errorReplyWithoutMoved(err)
	}
	c.client.update(func() { *field = string(args[3]) })
	c.resends.resender = c.findResender()
	return resp.OK
}

func (c *conn) clientID([][]byte) resp.Reply { return resp.Int(c.client.id) }

func (c *conn) clientInfo([][]byte) resp.Reply { return resp.Verbatim(c.client.describe()) }

// clientList lists the Redis clients of this node. A caller that may not view the cluster sees only itself.
func (c *conn) clientList(args [][]byte) resp.Reply {
	visible, err := c.visibleClientConns()
	if err != nil {
		return c.errorReplyWithoutMoved(err)
	}
	conns, err := filterClientList(visible, args[2:])
	if err != nil {
		return resp.Error(err.Error())
	}

	slices.SortFunc(conns, func(a, b *conn) int { return cmp.Compare(a.client.id, b.client.id) })
	var lines strings.Builder
	for _, other := range conns {
		lines.WriteString(other.client.describe())
	}
	return resp.Verbatim(lines.String())
}

// visibleClientConns returns the connections that the caller may list, and reserves memory for their lines.
func (c *conn) visibleClientConns() ([]*conn, error) {
	if !c.client.session.MayView() {
		return []*conn{c}, nil
	}
	if err := c.replyMemory.hold(c.server.connCount() * maxClientLineBytes); err != nil {
		return nil, err
	}
	return c.server.openConns(), nil
}

// filterClientList applies the TYPE or ID option of CLIENT LIST. It modifies conns.
func filterClientList(conns []*conn, options [][]byte) ([]*conn, error) {
	switch {
	case len(options) == 0:
		return conns, nil

	case len(options) == 2 && is(options[0], "type"):
		types := []string{"normal", "master", "replica", "slave", "pubsub"}
		if !slices.ContainsFunc(types, func(name string) bool { return is(options[1], name) }) {
			return nil, replyError(fmt.Sprintf("ERR Unknown client type '%.128s'", options[1]))
		}
		if !is(options[1], "normal") {
			return nil, nil // all clients of a node are normal ones
		}
		return conns, nil

	case len(options) >= 2 && is(options[0], "id"):
		isNamed := map[int64]bool{}
		for _, arg := range options[1:] {
			id, ok := resp.ParseInt(arg)
			if !ok {
				return nil, replyError("ERR Invalid client ID")
			}
			isNamed[id] = true
		}
		return slices.DeleteFunc(conns, func(other *conn) bool { return !isNamed[other.client.id] }), nil

	default:
		return nil, errSyntax
	}
}

// clientNoEvict accepts CLIENT NO-EVICT and changes nothing, because a node that is short of memory closes only the
// connections of slow clients.
func clientNoEvict(_ *conn, args [][]byte) resp.Reply {
	if !is(args[2], "on") && !is(args[2], "off") {
		return errSyntax.reply()
	}
	return resp.OK
}

// A subject is a caller with a signed token. It may use its keys, but must learn nothing about the cluster.

// errSubjectAtClusterPort rejects signed tokens at the ClusterPort, whose redirections reveal the nodes' addresses.
const errSubjectAtClusterPort replyError = "NOPERM signed tokens are not accepted at the Redis Cluster port; " +
	"use the node's other Redis port"

// subjectCommands lists the commands without keys that are open to signed tokens. The others, such as INFO and
// CLIENT INFO, describe the node or the cluster.
var subjectCommands = []string{
	"ping", "echo", "time", "select", "wait", "waitaof",
	"multi", "exec", "discard", "unwatch", "script|load", "script|exists",
	"client|id", "client|getname", "client|setname", "client|setinfo",
	"command", "command|count", "command|docs", "command|getkeys", "command|info",
}

// isOpenToSubjects reports whether a caller with a signed token may send the command.
func (cmd *command) isOpenToSubjects() bool {
	return cmd.usesData() || slices.Contains(subjectCommands, cmd.name)
}

// withoutReason removes the reason for an outage from an error, because it can contain the address of a server.
func withoutReason(err error) error {
	switch request.KindOf(err) {
	case request.KindUnavailable:
		return request.ErrUnavailable
	case request.KindOutcomeUnknown:
		return request.ErrOutcomeUnknown
	default:
		return err
	}
}

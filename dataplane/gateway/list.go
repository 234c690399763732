package gateway

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/holdfast-io/holdfast/dataplane/listing"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/access"
	"github.com/holdfast-io/holdfast/transport/httpaccess"
)

// listItem is a key in the JSON of a list.
type listItem struct {
	mapjson.Key
	ETag            string           `json:"etag"`
	Size            int              `json:"size"` // of the value, in bytes
	ContentType     string           `json:"content_type,omitempty"`
	ContentEncoding string           `json:"content_encoding,omitempty"`
	ExpiresIn       *mapjson.Seconds `json:"expires_in,omitempty"`
	Value           *string          `json:"value,omitempty"` // if it was asked for: see jsonValueOf
	ValueBase64     []byte           `json:"value_base64,omitempty"`
}

func newListItem(i *listing.Item) listItem {
	out := listItem{Key: mapjson.KeyOf(i.Name), ETag: i.ETag.String(), Size: i.Size, ContentType: i.Format.ContentType(), ContentEncoding: i.Format.ContentEncoding()}
	if i.HasTTL {
		expiresIn := mapjson.Seconds(i.ExpiresIn)
		out.ExpiresIn = &expiresIn
	}
	if i.Value != nil {
		out.Value, out.ValueBase64 = jsonValueOf(i.Value)
	}
	return out
}

// jsonValueOf returns a value as text, or in base64.
func jsonValueOf(value []byte) (text *string, base64 []byte) {
	if !isText(value) {
		return nil, value
	}
	s := string(value)
	return &s, nil
}

// isText reports whether a value is text in JSON. Base64 is for values that are not UTF-8, and for those
// with so many control characters that base64 is shorter: JSON needs six bytes for most of them.
func isText(value []byte) bool {
	controls := 0
	for _, c := range value {
		if c < ' ' && c != '\n' && c != '\t' && c != '\r' {
			controls++
		}
	}
	return 5*controls <= len(value)/3 && utf8.Valid(value)
}

// listPage is a page of a list.
type listPage struct {
	Items                []listItem `json:"items"`
	CommonPrefixes       []string   `json:"common_prefixes,omitempty"`
	CommonPrefixesBase64 [][]byte   `json:"common_prefixes_base64,omitempty"`
	listNext
}

// listNext is where the next page begins. Without it there is none.
type listNext struct {
	Next       string `json:"next,omitempty"`
	NextBase64 []byte `json:"next_base64,omitempty"`
}

func newListNext(after []byte) listNext {
	k := mapjson.KeyOf(after)
	return listNext{Next: k.Text, NextBase64: k.Base64}
}

// list serves a page of keys, or all keys as a stream of lines.
func (g *Gateway) list(w http.ResponseWriter, r *http.Request) {
	l := listRequest{gateway: g, w: w.(*responseWriter), r: r, startedAt: time.Now()}
	defer l.finish()
	q, p, detail := g.parseListQuery(r)
	if p != nil {
		l.reject(p, detail)
		return
	}
	l.query = q
	if p, detail = l.authorize(); p != nil {
		l.reject(p, detail)
		return
	}
	defer l.endSession()
	if strings.Contains(r.Header.Get("Accept"), "application/x-ndjson") {
		l.stream()
		return
	}
	page, p, detail := l.next()
	if p != nil {
		l.reject(p, detail)
		return
	}
	g.setConnection(w.Header())
	body := l.encode(&page)
	setBodyHeaders(w.Header(), jsonType, len(body))
	if l.outcome = outcomeOK; l.write(body) != nil {
		l.outcome = outcomeTruncated
	}
}

// encode returns the JSON of a page. The rest of the page is small, and surrounds the items.
func (l *listRequest) encode(page *listing.Page) []byte {
	rest, body := listPage{Items: []listItem{}}, make([]byte, 0, page.Bytes())
	body = append(body, `{"items":[`...)
	for i := range page.Items {
		switch item := &page.Items[i]; {
		case !item.IsPrefix:
			if body[len(body)-1] == '}' {
				body = append(body, ',')
			}
			body = appendItem(body, item)
		case utf8.Valid(item.Name):
			rest.CommonPrefixes = append(rest.CommonPrefixes, string(item.Name))
		default:
			rest.CommonPrefixesBase64 = append(rest.CommonPrefixesBase64, item.Name)
		}
	}
	if page.More {
		rest.listNext = newListNext(l.query.After)
	}
	return append(body, marshalJSON(rest)[len(`{"items":[`):]...)
}

// listRequest is a request for many keys. Its handler's goroutine owns it.
type listRequest struct {
	gateway   *Gateway
	w         *responseWriter
	r         *http.Request
	query     listQuery
	memory    *transfer // of the present page; nil: none
	startedAt time.Time
	outcome   outcome

	// endSession ends the context of r, which also ends when the caller loses its rights.
	endSession context.CancelFunc
}

// authorize judges the whole prefix. The caller's rights are judged again while the list is sent.
func (l *listRequest) authorize() (p *problem, detail string) {
	s, verbs := l.gateway.session(l.r), access.List
	if l.query.Values {
		verbs |= access.Read
	}
	prefix := string(l.query.Prefix)
	if err := s.CheckPrefix(verbs, prefix); err != nil {
		return denied(err)
	}
	ctx, end := s.Follow(l.r.Context(), func(c *access.Caller) error { return c.CheckPrefix(verbs, prefix) })
	if l.endSession = end; s != nil {
		l.r = l.r.WithContext(ctx)
		// A client that does not read must not delay the end.
		w := l.w
		stop := context.AfterFunc(ctx, func() { w.endWithin(lastLineTimeout) })
		l.endSession = func() {
			stop()
			end()
		}
	}
	return nil, ""
}

// lastLineTimeout is how long a client may take to read the rest of a list after it has lost its rights.
const lastLineTimeout = time.Second

func (l *listRequest) finish() {
	l.releaseMemory()
	m := l.gateway.metrics
	m.requests[actionList][l.outcome].Inc()
	m.duration[actionList].Observe(time.Since(l.startedAt).Seconds())
}

func (l *listRequest) reject(p *problem, detail string) {
	switch l.outcome = outcomeRejected; p {
	case &overloaded:
		l.outcome = outcomeOverloaded
	case &unavailable:
		l.outcome = outcomeUnavailable
	}
	p.write(l.w, detail)
}

// next returns the next page, and moves the query behind it. The page's memory is reserved until the
// next call.
func (l *listRequest) next() (page listing.Page, p *problem, detail string) {
	after := l.query.After
	if httpaccess.LostRight(l.r.Context()) == nil {
		page, p, detail = l.readPage()
	}
	if err := httpaccess.LostRight(l.r.Context()); err != nil {
		p, detail = denied(err)
		l.query.After = after // the page is not sent
	}
	return page, p, detail
}

func (l *listRequest) readPage() (page listing.Page, p *problem, detail string) {
	g := l.gateway
	l.releaseMemory()
	if err := g.backend.Fenced(); err != nil {
		return page, &unavailable, err.Error() + "; send the request to another node"
	}
	m := g.backend.Map()
	if m == nil || len(m.Partitions) == 0 {
		return page, &unavailable, g.notPlacedReason()
	}
	ctx, cancel := context.WithTimeout(l.r.Context(), l.query.timeout)
	defer cancel()
	page, err := listing.Gather(ctx, g.backend, &l.query.Query, l.hold)
	switch {
	case errors.Is(err, listing.ErrNoMemory):
		return page, &overloaded, ""
	case err != nil:
		return page, &unavailable, err.Error()
	}
	if n := len(page.Items); n > 0 {
		l.query.After = page.Items[n-1].Name
	}
	return page, nil, ""
}

// hold sets how much memory is reserved for the present page.
func (l *listRequest) hold(bytes int) bool {
	budget := &l.gateway.responseMemory
	if l.memory == nil {
		l.memory = budget.add(nil)
	}
	size := min(int64(bytes), l.gateway.limits.ResponseMemory)
	if size > l.memory.reserved {
		return budget.reserve(l.r.Context(), l.memory, size-l.memory.reserved)
	}
	budget.shrink(l.memory, size)
	return true
}

func (l *listRequest) releaseMemory() {
	if l.memory != nil {
		l.gateway.responseMemory.remove(l.memory)
		l.gateway.responseMemory.release(l.memory.reserved)
		l.memory = nil
	}
}

// prefixLine is a common prefix in a stream.
type prefixLine struct {
	CommonPrefix       string `json:"common_prefix,omitempty"`
	CommonPrefixBase64 []byte `json:"common_prefix_base64,omitempty"`
}

// endLine is the last line of a stream. A stream without it is incomplete.
type endLine struct {
	End   bool            `json:"end,omitempty"`
	Error *problemDetails `json:"error,omitempty"`
	listNext
}

// stream sends all keys, one on each line, page by page.
func (l *listRequest) stream() {
	l.query.Limit = maxListLimit // each page begins with a search in every partition
	for begun := false; ; begun = true {
		page, p, detail := l.next()
		if p != nil && !begun {
			l.reject(p, detail)
			return
		}
		if !begun {
			h := l.w.Header()
			l.gateway.setConnection(h)
			h[headerCacheControl], h[headerContentType] = noStore, linesType
		}
		if p != nil {
			l.outcome = outcomeTruncated
			_, _ = l.w.Write(marshalJSON(endLine{Error: p.details(detail), listNext: newListNext(l.query.After)})) // the client has gone if it fails
			return
		}
		if l.writeLines(&page) != nil {
			l.outcome = outcomeTruncated
			return
		}
		if !page.More {
			break
		}
	}
	l.outcome = outcomeOK
	_, _ = l.w.Write(marshalJSON(endLine{End: true})) // the client has gone if it fails
}

func (l *listRequest) writeLines(page *listing.Page) error {
	lines := make([]byte, 0, page.Bytes())
	for i := range page.Items {
		item := &page.Items[i]
		if item.IsPrefix {
			k := mapjson.KeyOf(item.Name)
			lines = append(lines, marshalJSON(prefixLine{CommonPrefix: k.Text, CommonPrefixBase64: k.Base64})...)
			continue
		}
		lines = append(appendItem(lines, item), '\n')
	}
	return l.write(lines)
}

// write sends the present page. If its client is slow and others wait for memory, the budget stops it: the
// client gets a truncated list and a closed connection.
func (l *listRequest) write(page []byte) (err error) {
	budget := &l.gateway.responseMemory
	defer budget.restartClock(l.memory, nil) // the time of the next page's read does not count
	if err := budget.send(l.memory, l.w, page); err != nil {
		return err
	}
	return l.w.FlushError()
}

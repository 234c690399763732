package client

// DialTCP lets tests reach servers in memory. Package clustertest tests the client over TCP.
var DialTCP = &dialTCP

// SkipDirectReads makes the client behave as if it had sent that many direct reads.
func (c *Client) SkipDirectReads(count uint64) { c.router.nextReplica.Store(count) }

package client

// DialTCP lets tests reach servers in memory. Package clustertest tests the client over TCP.
var DialTCP = &dialTCP

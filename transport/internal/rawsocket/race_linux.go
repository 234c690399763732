//go:build race

package rawsocket

const hasRaceDetector = true

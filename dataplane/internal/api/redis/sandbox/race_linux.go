//go:build race

package sandbox

const hasRaceDetector = true

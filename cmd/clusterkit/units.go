package main

import (
	"fmt"
	"strconv"
)

// formatCount returns a number that is not negative with thousands separators.
func formatCount[N int | int64](n N) string {
	text := strconv.FormatInt(int64(n), 10)
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// formatKeyCount returns "1 key" or, for example, "1,200 keys".
func formatKeyCount(n int) string {
	if n == 1 {
		return "1 key"
	}
	return formatCount(n) + " keys"
}

// formatBytes returns a size in binary units, or "-" if it is negative, which means unknown.
func formatBytes(n int64) string {
	if n < 0 {
		return "-"
	}
	if n < 1024 {
		return fmt.Sprintf("%d B", n)
	}
	const prefixes = "KMGTPE"
	size, prefix := float64(n)/1024, 0
	for size >= 1024 {
		size /= 1024
		prefix++
	}
	return fmt.Sprintf("%.1f %ciB", size, prefixes[prefix])
}

// formatRate returns a rate per second. Only a low rate has a decimal.
func formatRate(perSecond float64) string {
	if perSecond > 0 && perSecond < 10 {
		return fmt.Sprintf("%.1f", perSecond)
	}
	return formatCount(int64(perSecond + 0.5))
}

// formatLatency returns a duration that is given in seconds, or "-" for 0, which means that there was no sample.
func formatLatency(seconds float64) string {
	switch {
	case seconds <= 0:
		return "-"
	case seconds < 0.01:
		return fmt.Sprintf("%.2f ms", seconds*1000)
	case seconds < 1:
		return fmt.Sprintf("%.0f ms", seconds*1000)
	}
	return fmt.Sprintf("%.1f s", seconds)
}

// Reads the CPU time and the disk writes of processes.

package main

import (
	"bytes"
	"os"
	"strconv"
	"strings"
	"syscall"
)

const ticksPerSecond = 100

// memberUsage returns the CPU time of each member's process group, and the bytes that all members
// have written to the disk.
func memberUsage() (cpuSeconds []float64, diskBytes int64) {
	groups := strings.Split(*processGroups, ",")
	cpuSeconds = make([]float64, len(groups))
	for _, entry := range must(os.ReadDir("/proc")) {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		group, _ := syscall.Getpgid(pid)
		for member, id := range groups {
			if id == strconv.Itoa(group) {
				cpuSeconds[member] += processCPUSeconds(entry.Name())
				diskBytes += processDiskBytes(entry.Name())
			}
		}
	}
	return cpuSeconds, diskBytes
}

// processCPUSeconds returns the CPU time of a process and its ended children, or 0 if it is gone.
func processCPUSeconds(pid string) (total float64) {
	stat, _ := os.ReadFile("/proc/" + pid + "/stat")
	// The command name, in parentheses, may contain spaces.
	fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	if len(fields) < 15 {
		return 0
	}
	for _, ticks := range fields[11:15] { // utime, stime, cutime and cstime
		total += must(strconv.ParseFloat(ticks, 64)) / ticksPerSecond
	}
	return total
}

// processDiskBytes returns the bytes that a process has written to the disk, or 0 if it is gone.
func processDiskBytes(pid string) int64 {
	counters, _ := os.ReadFile("/proc/" + pid + "/io")
	_, rest, found := strings.Cut(string(counters), "\nwrite_bytes: ")
	if !found {
		return 0
	}
	return must(strconv.ParseInt(strings.Fields(rest)[0], 10, 64))
}

func clientCPUSeconds() float64 {
	var usage syscall.Rusage
	exitOn(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return float64(usage.Utime.Nano()+usage.Stime.Nano()) / 1e9
}

/**
 * All Go programs are built with the same flags, so that common packages are compiled only once.
 * Builds without DWARF take a fifth less time and space.
 */
export const GO_FLAGS = ["-buildvcs=false", "-trimpath", "-gcflags=all=-dwarf=false"] as const;
/** With less garbage collection the compiler needs more memory and less time. */
export const GO_ENV = { CGO_ENABLED: "0", GOFLAGS: "", GOGC: "400" } as const;

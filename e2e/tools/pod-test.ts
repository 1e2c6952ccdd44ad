import { test } from "@jest/globals";
import { notInPodReason } from "../../sidecar/src/runtime/pod/pod-check.ts";
import { POD_ENVIRONMENT } from "../cli/member-process.ts";

/**
 * Defines a test that starts `sidecar` or `watchdog`. They need the PID namespace of
 * scripts/isolated.sh, in which `make` runs the tests.
 */
export const podTest = notInPodReason(POD_ENVIRONMENT) === undefined ? test : test.skip;

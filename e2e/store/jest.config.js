import { common } from "../../jest.config.js";

/** No project has this file, because it needs a user's store. */
export default { ...common, rootDir: "../..", testMatch: ["<rootDir>/e2e/store/own-contract.ts"] };

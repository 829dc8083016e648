/** All tests run in one process, so that they share the cluster and the browser. */

import { after, before, describe } from "node:test";
import { start, stop } from "./support.js";
import { bytesTests, ratesTests } from "./units.js";
import { accessTests } from "./access.js";
import { browseTests } from "./browse.js";
import { failureTests } from "./failures.js";
import { figureTests } from "./figures.js";
import { historyTests } from "./history.js";
import { keyTests } from "./keys.js";
import { objectTests } from "./objects.js";
import { outboxTests } from "./outbox.js";
import { pageTests } from "./pages.js";
import { pluginTests } from "./plugins.js";
import { shardTests } from "./shards.js";
import { workflowTests } from "./workflows.js";
import { zoneTests } from "./zones.js";

describe("bytes", bytesTests);
describe("rates", ratesTests);
describe("the console", () => {
  before(() => start(4));
  after(stop);
  describe("access", accessTests);
  describe("shards", shardTests);
  describe("keys", keyTests);
  describe("objects", objectTests);
  describe("browsing", browseTests);
  describe("plugins", pluginTests);
  describe("outbox", outboxTests);
  describe("workflows", workflowTests);
  describe("history", historyTests);
  describe("figures", figureTests);
  describe("all pages", pageTests);
  describe("failures", failureTests);
  describe("zones", zoneTests);
});

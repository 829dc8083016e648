// The patterns of Restate's and Temporal's examples, as their authors would first write them.

import { Batcher, Caller, Limiter, Mutex, Worker } from "./coordination.js";
import { Schedule } from "./cron.js";
import { Agent, Family, Fan, Inbox, Laps, Plan, Poll, Reader, Session } from "./lengths.js";
import { Booking, Expense, Invoice, Job, Subscription, Trip } from "./payments.js";

export default Trip;

export const types = {
  Agent,
  Batcher,
  Booking,
  Caller,
  Expense,
  Family,
  Fan,
  Inbox,
  Invoice,
  Job,
  Laps,
  Limiter,
  Mutex,
  Plan,
  Poll,
  Reader,
  Schedule,
  Session,
  Subscription,
  Worker,
};

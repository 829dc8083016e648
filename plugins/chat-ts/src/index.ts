// A chat without another backend: browsers call the marked methods, and subscribe to the two queries.

import { type Cx, type Int, Invalid, Precondition, Table, type Uint32, seconds } from "raftkv-plugin";

const KEPT_MESSAGES = 1000;
const MAX_PRESENT = 200;

interface Person {
  id: string;
  name: string;
}
interface Message {
  number: Int;
  from: Person;
  text: string;
  at: Date;
}

/** One room. Each end user may enter each room. */
export default class Room {
  private said: Int = 0;
  private messages = new Table<Int, Message>();
  private people = new Table<string, Person>();

  /** Adds a message, and returns its number. @web */
  say(cx: Cx, text: string): Int {
    if (text.trim() === "" || text.length > 1000) throw new Invalid("a message has 1 to 1,000 characters");
    const number = ++this.said;
    this.messages.set(number, { number, from: personOf(cx), text, at: new Date() });
    this.messages.delete(number - KEPT_MESSAGES);
    return number;
  }

  /** The latest messages, oldest first. @web */
  history(limit: Uint32 = 50): Message[] {
    if (limit > 100) throw new Invalid("the limit is at most 100");
    return [...this.messages.values({ gt: this.said - limit })];
  }

  /** Counts the caller as present for the next 30 seconds. @web */
  heartbeat(cx: Cx): void {
    const person = personOf(cx);
    if (!this.people.has(person.id) && this.people.count() >= MAX_PRESENT) throw new Precondition("the room is full");
    this.people.set(person.id, person);
    cx.timer(person.id).after(seconds(30), this.leave, person.id);
  }

  private leave(cx: Cx, id: string): void {
    this.people.delete(id);
  }

  /** @web */
  present(): Person[] {
    return [...this.people.values()];
  }

  /** Removes a message. It has no mark, so end users cannot call it. */
  remove(cx: Cx, number: Int): void {
    this.messages.delete(number);
  }
}

function personOf(cx: Cx): Person {
  const { id, claims } = cx.requireUser();
  return { id, name: typeof claims.name === "string" && claims.name.length <= 100 ? claims.name : id };
}

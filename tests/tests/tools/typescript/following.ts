import type { Cx, Outcome, Workflow } from "raftkv-plugin";

export default class Order {
  private notes: string[] = [];

  place(cx: Cx): void {
    cx.start("pay", Order.pay);
    cx.to(Order, "stock").reply(this.reserved).reserve("message");
    cx.to(Order, "bank").crack("message");
    cx.keyspace("other").to(Order, "desk").reserve("foreign");
    console.log("placed");
  }
  private reserved(cx: Cx, outcome: Outcome<void>): void {
    cx.http("api").post(`/callback-${outcome.kind}`);
  }
  static async pay(wf: Workflow): Promise<void> {
    console.log("begun");
    await wf.to(Order, "stock").reserve("step");
    await wf.http("api").post("/workflow");
    console.log("paid");
    await wf.to(Order, "bank").crack("step");
  }
  reserve(cx: Cx, way: string): void {
    console.log(`reserved by ${way}`);
    cx.http("api").post(`/handler-${way}`);
  }
  crack(cx: Cx, way: string): void {
    console.log(`cracking by ${way}`);
    throw new Error(`cracked by ${way} ${String(this.notes.length)}`);
  }
}

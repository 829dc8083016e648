-- The ledger plugin's transfer in PostgreSQL, for postgres.py: once for each id, without an
-- overdraft, and recorded with both balances. psql's variable `accounts` is the number of accounts.

create table accounts (id bigint primary key, balance bigint not null check (balance >= 0));
create table transfers (
    id bigint primary key, payer bigint, payee bigint, amount bigint, made timestamptz,
    payer_balance bigint, payee_balance bigint
);
insert into accounts select id, 10000000000 from generate_series(0, :accounts - 1) as id;

create function transfer(new_id bigint, payer bigint, payee bigint, amount bigint) returns void as $$
declare
    payer_balance bigint;
    payee_balance bigint;
begin
    if exists (select from transfers where id = new_id) then
        return;
    end if;
    -- Rows are locked in the order of their ids, so that transfers cannot deadlock.
    if payer < payee then
        update accounts set balance = balance - amount where id = payer returning balance into strict payer_balance;
        update accounts set balance = balance + amount where id = payee returning balance into strict payee_balance;
    else
        update accounts set balance = balance + amount where id = payee returning balance into strict payee_balance;
        update accounts set balance = balance - amount where id = payer returning balance into strict payer_balance;
    end if;
    insert into transfers values (new_id, payer, payee, amount, now(), payer_balance, payee_balance);
end
$$ language plpgsql;

-- The same without an id and a record, as the load generator's transactions.
create function pay(payer bigint, payee bigint, amount bigint) returns void as $$
declare
    change bigint := case when payer < payee then -amount else amount end;
begin
    update accounts set balance = balance + change where id = least(payer, payee);
    update accounts set balance = balance - change where id = greatest(payer, payee);
end
$$ language plpgsql;

vacuum analyze accounts;
checkpoint;
